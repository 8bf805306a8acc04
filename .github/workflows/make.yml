# Runs one make target as root on Debian 12, as docs/contributing/development.md requires. The other workflows call this one.
name: make

on:
  workflow_call:
    inputs:
      step:
        description: A make target with its variables, such as "soak SEED=1".
        type: string
        required: true
      timeout-minutes:
        description: The time limit, which must allow for empty caches.
        type: number
        default: 75

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.timeout-minutes }}
    # The runner's Ubuntu is not enough, because the tests unpack Debian 12 packages and Ubuntu's Chromium is a snap. The
    # container also has its own network namespace, without Docker's firewall rules.
    container:
      image: buildpack-deps:bookworm # Debian 12 with git, make and gcc
      # --privileged: the tests create namespaces and mounts, and load BPF programs.
      # --cgroupns=host: cgroup v2 cannot enable controllers in the container's own cgroup, because it has processes.
      # --init: the lab's daemons outlive their parents, and must be reaped.
      # --shm-size: Chromium and the installer's tests use /dev/shm.
      options: --privileged --cgroupns=host --init --shm-size=2g
      # The lab's containerd keeps its overlay mounts under /tmp, which therefore cannot be on the container's overlay.
      volumes: [/tmp]
    defaults:
      run:
        shell: bash
    steps:
    - uses: actions/checkout@v6
      with:
        fetch-depth: 0 # the upgrade tests and make lint read the previous release from the history
        persist-credentials: false
    - name: Prepare the container
      # Git refuses the checkout, and clones of it, because the runner's user owns it. The cache action uses zstd.
      run: |
        git config --system --add safe.directory '*'
        scripts/tools/packages.sh zstd
    - uses: dtolnay/rust-toolchain@1.100.1
      if: contains(fromJSON('["test", "lint", "test-integrations", "test-random"]'), inputs.step)
      with:
        components: clippy, rustfmt
    # The module's pinned compiler, Traefik and the oldest supported Kubernetes come from conda-forge.
    - uses: mamba-org/setup-micromamba@v2
      if: contains(fromJSON('["generate-check", "test-integrations", "test-random"]'), inputs.step)
      with:
        init-shell: none
    - uses: actions/setup-go@v6
      id: go
      with:
        go-version-file: go.mod
        cache: false

    # A Go cache for each step would exceed the repository's cache quota, so all steps share the cache of make test.
    - name: Restore the Go cache
      uses: actions/cache/restore@v5
      id: go-cache
      with:
        path: |
          ~/.cache/go-build
          ~/go/pkg/mod
        key: go-${{ steps.go.outputs.go-version }}-${{ hashFiles('go.sum') }}
        restore-keys: go-${{ steps.go.outputs.go-version }}-
    # Steps build different programs of the lab, so each step has its own entry.
    - name: Cache the lab's programs
      uses: actions/cache@v5
      with:
        path: ~/.cache/portolan-lab
        key: >-
          lab-${{ inputs.step }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('scripts/lab/build.sh', 'scripts/lab/*/go.*',
          'scripts/lab/hyperkube/*.go', 'scripts/lab/coredns/*.go', 'scripts/lab/flannel/*.go', 'scripts/lab/networks/xtables.sh',
          'scripts/lab/kube-network-policies/*', 'scripts/tools/spire/go.*', 'scripts/tools/conformance/*', 'scripts/tools/echo/*',
          'scripts/tools/flagger/*', 'scripts/tools/certmanager/*', 'scripts/tools/otlpreceiver/*', 'scripts/tools/podinfo/*') }}

    - name: make ${{ inputs.step }}
      env:
        STEP: ${{ inputs.step }}
      run: |
        read -ra arguments <<< "$STEP"
        make "${arguments[@]}"

    - name: Save the Go cache
      if: inputs.step == 'test' && github.ref == 'refs/heads/main' && steps.go-cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v5
      with:
        path: |
          ~/.cache/go-build
          ~/go/pkg/mod
        key: ${{ steps.go-cache.outputs.cache-primary-key }}
    - name: Upload the test results
      if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: results of ${{ inputs.step }}, attempt ${{ github.run_attempt }}
        path: bin/results
        if-no-files-found: ignore
        retention-days: 14
