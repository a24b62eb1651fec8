name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      # A condition cannot read a secret.
      PUBLISHES_WHEEL: ${{ secrets.PYPI_TOKEN != '' }}
      PUBLISHES_IMAGE: ${{ secrets.REGISTRY_PASSWORD != '' }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The test of the upgrade builds the release before.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: rustup default 1.100
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask release
      - name: Attach the files to a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Curule ${GITHUB_REF_NAME#v}" \
            --notes "See docs/operate/release-notes.md." target/publish/*
      - name: Publish the wheel
        if: env.PUBLISHES_WHEEL == 'true'
        env:
          TWINE_USERNAME: __token__
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
        run: pipx run twine upload --non-interactive target/publish/*.whl
      - name: Publish the image
        if: env.PUBLISHES_IMAGE == 'true'
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          printenv REGISTRY_PASSWORD | skopeo login --username "$REGISTRY_USER" --password-stdin "${IMAGE%%/*}"
          skopeo copy "oci-archive:$(echo target/publish/*.oci.tar)" "docker://$IMAGE:${GITHUB_REF_NAME#v}"
