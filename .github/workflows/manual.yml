# Builds the manual, and publishes it with GitHub Pages.
#
# In the repository's settings, the source of Pages must be "GitHub Actions".
name: Manual

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency: manual

jobs:
  publish:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - name: Install mdBook
        run: |
          micromamba create -y -p "$RUNNER_TEMP/mdbook" -c conda-forge mdbook=0.5.2
          echo "$RUNNER_TEMP/mdbook/bin" >>"$GITHUB_PATH"
      - id: pages
        uses: actions/configure-pages@v5
      - run: scripts/book
        env:
          BOOK_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.sha }}
          MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
          MDBOOK_OUTPUT__HTML__SITE_URL: ${{ steps.pages.outputs.base_path }}/
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/book
      - id: deploy
        uses: actions/deploy-pages@v4
