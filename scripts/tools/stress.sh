#!/usr/bin/env bash
# Runs one test ten times while a busy loop competes for each CPU, and stops at the first run that fails or is void.
# usage: stress.sh find|run     (find only prints the test's package)
# environment: TEST (the name of a test or a subtest), PACKAGE (its directory, if several packages have a test of that name)
set -euo pipefail
cd "$(dirname "$0")/../.."
runs=10

refuse() { echo "make stress: $1" >&2 && exit 2; } # MESSAGE

find_package() {
  local name=${TEST:-} found
  name=${name%%/*}
  [[ $name =~ ^Test[A-Za-z0-9_]*$ ]] || refuse "\"${TEST:-}\" is not the name of a test. Set TEST, as in TEST=TestRawTCP"
  mapfile -t found < <(git grep --untracked -l "^func $name(" -- ":(glob)${PACKAGE:-**}/*_test.go" | sed 's,^,./,; s,/[^/]*$,,' | sort -u)
  [ ${#found[@]} != 0 ] || refuse "${PACKAGE:-the repository} has no test $name"
  [ ${#found[@]} = 1 ] || refuse "several packages have a test $name. Add one of these: ${found[*]/#/PACKAGE=}"
  echo "${found[0]}"
}

# The busy loops exit when this script does, even if it is killed.
start_contention() {
  for _ in $(seq "$(nproc)"); do
    while kill -0 $$; do :; done > /dev/null 2>&1 &
  done
}

package=$(find_package)
[ "${1:-}" = run ] || { echo "$package" && exit; }
# As in make e2e-features.
[ "$package" != ./scripts/test/cluster ] || export LAB=${LAB:-/tmp/portolan-stress} LAB_NETWORK=${LAB_NETWORK:-flannel}
[[ $package != */browser ]] || scripts/tools/packages.sh chromium
go test -vet=off -c -o /dev/null "$package" # compile before the contention starts
start_contention
for run in $(seq $runs); do
  echo "== run $run of $runs"
  scripts/tools/gotest.sh stress "$package" -run "^${TEST//\//\$/^}\$" ||
    { echo "make stress: $TEST did not pass run $run of $runs. Its output is in bin/results/stress.json." >&2 && exit 1; }
done
echo "$TEST passed $runs runs"
