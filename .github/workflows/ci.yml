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
        - test-federation
        - test-upgrade
        - test-applications
        - demo
        - generate-check
        - lint
        - test-kubernetes
        - test-kernels
    uses: ./.github/workflows/make.yml
    with:
      step: ${{ matrix.step }}
