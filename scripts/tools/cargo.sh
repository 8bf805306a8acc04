#!/usr/bin/env bash
# Runs the pinned cargo, which builds the committed libraries, in registrar/module. The first run installs the toolchain from
# conda-forge into bin/, which takes micromamba and a download of 240 MB. usage: cargo.sh CARGO-ARGS...
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)

# The newest version for which we can get the arm64 standard library. Another version builds other libraries, so run make module
# after a change, and change rust-version in Cargo.toml.
version=1.94.0
toolchain=$root/bin/rust-$version

install_toolchain() (
  command -v micromamba > /dev/null || { echo "cargo.sh: install micromamba to get Rust $version from conda-forge" >&2 && exit 1; }
  echo "installing Rust $version from conda-forge" >&2
  tmp=$(mktemp -d "$toolchain.XXXXXX")
  trap 'rm -rf "$tmp"' EXIT
  # The dependencies are a C toolchain of 170 MB. Rust has its own linker.
  MAMBA_ROOT_PREFIX=$tmp/mamba micromamba create --quiet --yes --no-deps --override-channels --channel conda-forge \
    --prefix "$tmp/rust" {rust,rust-std-{x86_64,aarch64}-unknown-linux-gnu}"==$version" >&2
  mv -T "$tmp/rust" "$toolchain"
)

mkdir -p "$root/bin"
(
  flock 9
  if [ ! -d "$toolchain" ]; then install_toolchain; fi
) 9< "$root/bin"

# The user's CARGO_HOME can have settings that change the build.
export PATH=$toolchain/bin:$PATH CARGO_HOME=$root/bin/cargo/home CARGO_TARGET_DIR=$root/bin/cargo/target
export RUSTC=$toolchain/bin/rustc
cd "$root/registrar/module"
exec cargo "$@"
