name: release

on:
  push: {tags: ["v*"]}

permissions: {contents: read}

env:
  RUSTUP_TOOLCHAIN: "1.100"
  IMAGE: ghcr.io/${{ github.repository }}

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  packages:
    needs: ci
    strategy:
      matrix: {runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]}
    runs-on: ${{ matrix.runner }}
    permissions: {contents: read, packages: write}
    steps:
      - {uses: actions/checkout@v5, with: {persist-credentials: false}}
      - {uses: actions/setup-python@v6, with: {python-version-file: .python-version}}
      - {uses: mamba-org/setup-micromamba@v2, if: runner.os == 'Linux'}
      - run: deploy/release/notes "$GITHUB_REF_NAME"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: deploy/release/build
      - run: deploy/release/check
      - uses: actions/upload-artifact@v4
        with: {name: "${{ matrix.runner }}", path: out/package/conveyor*, if-no-files-found: error}
      - if: runner.os == 'Linux'
        env: {TOKEN: "${{ github.token }}"}
        run: |
          deploy/release/images build "$IMAGE" "$GITHUB_REF_NAME"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          deploy/release/images push "$IMAGE" "$GITHUB_REF_NAME"

  publish:
    needs: packages
    runs-on: ubuntu-24.04
    permissions: {contents: write, packages: write}
    env: {GH_TOKEN: "${{ github.token }}"}
    steps:
      - {uses: actions/checkout@v5, with: {persist-credentials: false}}
      - {uses: actions/download-artifact@v5, with: {path: out/package, merge-multiple: true}}
      - {run: sha256sum conveyor* >SHA256SUMS, working-directory: out/package}
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - run: deploy/release/images join "$IMAGE" "$GITHUB_REF_NAME"
      - run: deploy/release/notes "$GITHUB_REF_NAME" | gh release create "$GITHUB_REF_NAME" out/package/* --draft --verify-tag --notes-file -
