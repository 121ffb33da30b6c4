name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  check:
    uses: ./.github/workflows/check.yaml
  publish:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5.0.0
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6.0.0
        with: {go-version: "1.27", check-latest: true, cache: false}
      - run: hack/publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
