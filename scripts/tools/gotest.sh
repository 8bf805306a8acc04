#!/usr/bin/env bash
# Runs go test, records its events in bin/results/NAME.json, and fails if no test ran. The tests
# run in their short form unless LONG is set. Exits with 3 if no test failed, but one has set the
# attribute "void", because the machine was too busy for it to check anything.
# usage: gotest.sh NAME GO-TEST-ARGS...
set -euo pipefail
bin=$(cd "$(dirname "$0")/../.." && pwd)/bin
events=$bin/results/$1.json
shift

# -count=1: Go's test cache does not see the programs that a test starts, so it could report a stale pass.
# -parallel=4: most slow tests wait, so twice as many as the CPUs of a small machine can run.
# -vet=off: make lint runs vet.
# -toolexec: the compiler and the linker collect garbage less often, as in the Makefile, but the tests keep the default.
flags=(-count=1 -parallel=4 -vet=off '-toolexec=env GOGC=400')
if [ -n "${LONG:-}" ]; then flags+=(-timeout=1h); else flags+=(-short -timeout=35m); fi
# The race detector needs cgo. Everything else is built without it, like the released programs.
case " $* " in *' -race '*) export CGO_ENABLED=1 ;; esac

# Otherwise every process with the race detector sleeps for a second when it exits.
export GORACE=${GORACE:-atexit_sleep_ms=0}

mkdir -p "$bin/results"
"$bin/gotestsum" --format "${GOTESTSUM_FORMAT:-pkgname}" --jsonfile "$events" -- "${flags[@]}" "$@" || exit 1
grep -q '"Action":"pass".*"Test":' "$events" || { echo "gotest.sh: no test ran: $*" >&2 && exit 1; }
if sed -En 's/.*"Action":"attr".*"Test":"([^"]*)","Key":"void","Value":"(void: )?(.*)".*/void: \1: \3/p' "$events" | grep . >&2; then exit 3; fi
