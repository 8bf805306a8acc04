#!/usr/bin/env bash
# Runs every fuzz target for the given time each, and fails if any finds an error. The Go targets are
# discovered by name, and module.sh runs the Rust target.
# usage: fuzz.sh TIME [WORKERS]     (TIME as of go test -fuzztime; WORKERS per target, default: all processors)
#
# Only this module's packages are instrumented: inputs are interesting only if they reach
# new code of this module, and the libraries need not be compiled again.
set -euo pipefail
cd "$(dirname "$0")/../.."

time=$1 workers=${2:-$(nproc)}
module=$(go list -m)
bin=$(mktemp -d)
trap 'rm -rf "$bin"' EXIT
touch "$bin/begin"

# Share the corpus directory with go test -fuzz.
corpus=$(go env GOCACHE)/fuzz
targets=0 failed=()

# timed_out LOG TARGET: the fuzz time expired while an input was being tested, which Go before 1.27 reports as a
# failure (go.dev/issue/75804). A real failure names its input or seed.
timed_out() {
  [ "$(grep -v '^fuzz: ' "$1" | sed 's/ ([0-9.]*s)$//')" = "--- FAIL: $2"$'\n''    context deadline exceeded'$'\n''FAIL' ]
}

# run_target PACKAGE BINARY TARGET
run_target() {
  local directory=$1 binary=$2 target=$3 log=$bin/log
  if (cd "$directory" && "$binary" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$time" \
    -test.parallel "$workers" -test.fuzzminimizetime 10s -test.fuzzcachedir "$corpus/$module/$directory") > "$log" 2>&1 || timed_out "$log" "$target"; then
    printf 'ok    %-24s %-40s %s\n' "$target" "$directory" "$(grep -o 'execs: [0-9]*' "$log" | tail -n 1)"
    return
  fi
  printf 'FAIL  %-24s %s\n' "$target" "$directory"
  sed 's/^/      /' "$log"
  failed+=("$directory $target")
}

for directory in $(grep -rl --include='*_test.go' '^func Fuzz' api plugins registrar scripts | xargs -n 1 dirname | sort -u); do
  go test -c -gcflags="$module/...=-d=libfuzzer" -o "$bin/fuzz.test" "./$directory"
  for target in $("$bin/fuzz.test" -test.list '^Fuzz'); do
    targets=$((targets + 1))
    run_target "$directory" "$bin/fuzz.test" "$target"
  done
done

rust_failed=0
if scripts/tools/module.sh fuzz "$time" "$workers" > "$bin/log" 2>&1; then
  printf 'ok    %-24s %-40s %s\n' simulation registrar/module/fuzz "$(tail -n 1 "$bin/log")"
else
  rust_failed=1
  printf 'FAIL  %-24s %s\n' simulation registrar/module/fuzz
  sed 's/^/      /' "$bin/log"
fi

echo "$((targets + 1)) fuzz targets, $time each, $((${#failed[@]} + rust_failed)) failed"
[ "$targets" -gt 0 ] || exit 1
[ ${#failed[@]} -gt 0 ] || exit "$rust_failed"
echo 'The inputs are in the testdata/fuzz directory of each package. To repeat the tests with all inputs, or with one of them:'
for f in "${failed[@]}"; do
  read -r directory target <<< "$f"
  echo "  go test -count 1 -run '^$target\$' ./$directory"
  find "$directory/testdata/fuzz/$target" -type f -newer "$bin/begin" -printf "  go test -count 1 -run '^$target\$/^%f\$' ./$directory    # %p\n" 2> /dev/null || true
done
exit 1
