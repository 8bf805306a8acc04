#!/usr/bin/env bash
# Builds and checks Envoy's module, which is the Rust code in registrar/module.
# usage: module.sh build DIR            writes the libraries for amd64 and arm64 into DIR
#        module.sh test | lint | fmt
#        module.sh fuzz TIME WORKERS    TIME as of go test -fuzztime, such as 90s, 1h30m or 1000x
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=${here%/scripts/tools}
target=$root/bin/cargo/target

# The libraries must depend only on the source, so the user's settings for Rust do not apply.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_INCREMENTAL "${!CARGO_PROFILE_@}" "${!CARGO_BUILD_@}" "${!CARGO_TARGET_@}"

# Runs the machine's cargo. Only the committed libraries need the pinned one.
run_cargo() { # ARGUMENT...
  local minimum=1.100 version
  version=$(cargo --version 2> /dev/null | cut -d ' ' -f 2) || true
  if ! printf '%s\n' "$minimum" "$version" | sort --version-sort --check=quiet; then
    echo "module.sh: found Rust ${version:-nowhere}: install $minimum or later, for example from https://rustup.rs" >&2 && exit 1
  fi
  (cd "$root/registrar/module" && CARGO_TARGET_DIR=$root/bin/cargo/checks cargo "$@")
}

build() { # DIR
  local flags=(
    # The linker is the pinned toolchain's. It gets no C library, so the symbols of libc stay undefined, like Envoy's.
    -Clinker=rust-lld -Clinker-flavor=ld.lld
    # Listeners and clusters find the loaded library by this name.
    -Clink-arg=-soname=libportolan.so
    # An Envoy that lacks a function must fail when it loads the library, and not during a connection.
    -Clink-arg=-znow
    "--remap-path-prefix=$root=."
  )
  CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") "$here/cargo.sh" build --quiet --locked --release \
    --package portolan-envoy --target x86_64-unknown-linux-gnu --target aarch64-unknown-linux-gnu
  install -D -m 644 "$target/x86_64-unknown-linux-gnu/release/libportolan.so" "$1/portolan-amd64.so"
  install -D -m 644 "$target/aarch64-unknown-linux-gnu/release/libportolan.so" "$1/portolan-arm64.so"
}

run_tests() {
  local log=$root/bin/results/module.log
  "$here/packages.sh" gcc
  mkdir -p "$(dirname "$log")"
  run_cargo test --quiet --locked --package portolan-frames --package portolan-http --all-features 2>&1 | tee "$log"
  grep -q '^test result: ok\. [1-9]' "$log" || { echo 'module.sh: no test ran' >&2 && exit 1; }
}

format() { # FLAG...
  run_cargo fmt --all "$@"
  run_cargo fmt --manifest-path fuzz/Cargo.toml "$@"
}

lint() {
  format --check
  run_cargo clippy --quiet --locked --workspace --all-targets -- -D warnings
  run_cargo clippy --quiet --locked --package portolan-frames --package portolan-http --all-targets --all-features -- -D warnings
}

fuzz() { # TIME WORKERS
  local limit triple work=$root/bin/cargo/fuzz
  if [[ $1 =~ ^([0-9]+)x$ ]]; then
    limit=-runs=${BASH_REMATCH[1]}
  elif [[ $1 =~ ^(([0-9]+)h)?(([0-9]+)m)?(([0-9]+)s)?$ && $1 == *[1-9]* ]]; then # to libFuzzer, 0 means forever
    limit=-max_total_time=$((10#0${BASH_REMATCH[2]} * 3600 + 10#0${BASH_REMATCH[4]} * 60 + 10#0${BASH_REMATCH[6]}))
  else
    echo "module.sh: $1 is not a time: use whole units, such as 90s, 1h30m or 1000x" >&2 && exit 2
  fi
  "$here/packages.sh" gcc g++ # libFuzzer is written in C++
  # These are the flags of cargo-fuzz without a sanitizer, which safe Rust does not need. --target keeps them from build scripts.
  triple=$(uname -m)-unknown-linux-gnu
  RUSTFLAGS="-Cpasses=sancov-module $(printf -- '-Cllvm-args=-sanitizer-coverage-%s ' level=4 inline-8bit-counters pc-table trace-compares)" \
    run_cargo build --quiet --locked --release --manifest-path fuzz/Cargo.toml --target "$triple" --target-dir "$work"
  mkdir -p "$work/corpus" "$work/failures"
  cd "$work"
  rm -f fuzz-*.log
  local program=$work/$triple/release/simulation
  if ! "$program" "$limit" -timeout=60 -jobs="$2" -workers="$2" -artifact_prefix="$work/failures/" corpus > /dev/null 2>&1; then
    grep -hv '^#[0-9]' fuzz-*.log
    echo "To repeat a failure, run $program with its file in $work/failures"
    exit 1
  fi
  awk '/^Done [0-9]+ runs/ { runs += $2 } END { print "execs: " runs; exit !runs }' fuzz-*.log
}

case ${1:-}:$# in
  build:2) build "$2" ;;
  test:1) run_tests ;;
  lint:1) lint ;;
  fmt:1) format ;;
  fuzz:3) fuzz "$2" "$3" ;;
  *) sed -n 's/^# \(usage:\|      \)/\1/p' "$0" >&2 && exit 2 ;;
esac
