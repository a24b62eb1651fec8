name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write

jobs:
  release:
    # The packages need at least the C library of this system.
    runs-on: ubuntu-22.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          # The test of the upgrade builds the release before.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: rustup default 1.95
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask release
      - name: Attach the files to a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Curule ${GITHUB_REF_NAME#v}" \
            --notes "See docs/operate/release-notes.md." target/publish/*
