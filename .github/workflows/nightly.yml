name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      CONSUL_ORACLE: /tmp/oracle/consul
    steps:
      - uses: actions/checkout@v6
        with:
          # The test of the upgrade builds the release before.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - run: rustup default 1.100
      - run: rustup toolchain install nightly --profile minimal && cargo install cargo-fuzz --locked
      - name: Download Consul 1.16.3, which is under the MPL
        run: |
          curl --fail --output /tmp/consul.zip https://releases.hashicorp.com/consul/1.16.3/consul_1.16.3_linux_amd64.zip
          unzip /tmp/consul.zip -d /tmp/oracle
      # The checks install Debian packages, and create namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" sh -c 'cargo xtask tools && cargo xtask nightly'
