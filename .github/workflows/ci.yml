# Runs the steps of .ci/run, each on its own machine. scripts/test/workflows checks that the two lists are equal.
name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tiers:
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step:
        - ci-programs
        - test
        - test-node
        - e2e-features
        - test-chart
        - demo
        - test-upgrade
        - test-applications
        - test-kubernetes
        - generate-check
        - lint
        - test-kernels
        - test-federation
    uses: ./.github/workflows/make.yml
    with:
      step: ${{ matrix.step }}
