name: Nightly

on:
  schedule:
  - cron: 17 2 * * *
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly-${{ github.ref }}

jobs:
  long:
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step: [test-extended, test-integrations, test-random]
    uses: ./.github/workflows/make.yml
    with:
      step: ${{ matrix.step }}
      timeout-minutes: 180
  vulncheck:
    uses: ./.github/workflows/make.yml
    with:
      step: vulncheck
      timeout-minutes: 30
