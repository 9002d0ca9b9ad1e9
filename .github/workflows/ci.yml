name: ci

on:
  push: {branches: [main]}
  pull_request:
  workflow_call:

permissions: {contents: read}

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      # The compatibility checks read earlier releases.
      - {uses: actions/checkout@v5, with: {fetch-depth: 0, persist-credentials: false}}
      - {uses: actions/setup-python@v6, with: {python-version-file: .python-version}}
      - {uses: actions/setup-go@v6, with: {go-version-file: sdk/go/go.mod, cache: false}}
      - {uses: actions/setup-node@v5, with: {node-version: 26}}
      - {uses: actions/setup-java@v5, with: {distribution: temurin, java-version: 25}}
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - name: Make room for the build
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
      # The Kubernetes tests create network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
