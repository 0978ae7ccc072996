name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container: debian:12
    environment: release # holds the secret SIGNING_KEY
    env:
      ORCHESTR8_PROJECT_URL: ${{ github.server_url }}/${{ github.repository }}
    steps:
      - name: Install git, make and Python
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make python3
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version is derived from the tag
          persist-credentials: false
      - name: Install the build's dependencies
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make venv
      - name: Build and sign both architectures
        env:
          PRIVATE_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          [ -n "$PRIVATE_KEY" ] || { echo "::error::the environment 'release' has no secret SIGNING_KEY"; exit 1; }
          key=$(mktemp)
          trap 'rm -f "$key"' EXIT
          printf '%s\n' "$PRIVATE_KEY" >"$key"
          unset PRIVATE_KEY
          make dist SIGNING_KEY="$key"
          make dist SIGNING_KEY="$key" ARCH=aarch64
          .venv/bin/python -m bundle.publish --signing-key "$key" --version "${GITHUB_REF_NAME#v}" \
            --url "$ORCHESTR8_PROJECT_URL/releases/download/$GITHUB_REF_NAME" \
            --output dist/release/files --notes dist/release/notes.md dist dist/aarch64
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist/release
          if-no-files-found: error

  # A separate job, so that the signing key and the right to publish are never in the same place.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "orchestr8 ${GITHUB_REF_NAME#v}" --notes-file notes.md files/*
