#!/usr/bin/env bash
# Checks that the tests detect faults. Any other failure, such as a lab that does not start, does not count.
# usage: faults.sh [late|mesh|soak|module|texts]...   (default: all)
#   late: CI fails a run that has failed calls, even if it missed its rate on a busy machine.
#   mesh: rollout and soak-node report unexpected calls if the mesh has a known bug.
#   soak: soak reports a wrong route, an unenforced rule, plaintext, a false verdict and a leak.
#   module: the differential test of streams fails for each of five bugs in Envoy's module.
#   texts: the module still has the code that those bugs replace. This takes no build, so make lint runs it.
set -euo pipefail
cd "$(dirname "$0")/../.."
scratch=$(mktemp -d)
spinner=
trap 'rm -rf "$scratch"; [ -z "$spinner" ] || kill "$spinner"' EXIT
status=0

report_miss() { # MESSAGE
  cat "$scratch/log"
  echo "FAIL  $1"
  status=1
}

want_late_run() { # TESTS EXIT-STATUS PATTERN
  local got=0 found
  "$scratch/ci/scripts/tools/steps.sh" "late TESTS=$1" > "$scratch/log" 2>&1 || got=$?
  if [ "$got" = "$2" ] && found=$(grep -Eom 1 "$3" "$scratch/log"); then
    echo "ok    late run $1: exit status $got, $found"
  else
    report_miss "late run $1: exit status $got, want $2 and \"$3\""
  fi
}

check_late() {
  # steps.sh deletes bin/results, which may belong to the steps.sh that runs this script, so it gets its own tree.
  mkdir -p "$scratch"/ci/{bin,scripts/tools}
  cp --parents go.mod scripts/tools/{steps,gotest}.sh "$scratch/ci"
  ln -s "$PWD/bin/gotestsum" "$scratch/ci/bin"
  printf 'late:; cd %q && %q late ./scripts/harness/expect/testdata/late -run "$(TESTS)"\n' \
    "$PWD" "$scratch/ci/scripts/tools/gotest.sh" > "$scratch/ci/Makefile"
  # On an idle machine, every void step fails. The first run shows that this machine counts as busy.
  timeout 600 nice -n 19 sh -c 'while :; do :; done' &
  spinner=$!
  want_late_run NoCallFails 0 'void: other programs kept the machine busy'
  want_late_run AllCallsFail 1 '100 of 100 calls were unexpected'
  want_late_run LaterCallsFail 1 '50 of 100 calls were unexpected'
  want_late_run 'AllCallsFail|NoCallFails' 1 'tests: 1 passed, 1 failed'
  kill "$spinner"
  spinner=
}

want_detection() { # MAKE-ARGUMENTS PATTERN...
  local arguments pattern found exited=0
  read -ra arguments <<< "$1"
  rm -f bin/soak-results/trace.log
  # A failed run saves its logs in TMPDIR.
  TMPDIR=$scratch make --no-print-directory "${arguments[@]}" > "$scratch/log" 2>&1 || exited=$?
  # The output of soak has only the first failures of each round.
  [ ! -f bin/soak-results/trace.log ] || cat bin/soak-results/trace.log >> "$scratch/log"
  for pattern in "${@:2}"; do
    if [ "$exited" != 0 ] && found=$(grep -Eom 1 "$pattern" "$scratch/log"); then
      echo "ok    make $1: $found"
    else
      report_miss "make $1 has not reported \"$pattern\""
    fi
  done
}

check_mesh() {
  local run
  for run in 'soak-node SEED=1 ROUND=0 BREAK=advertise' 'soak-node SEED=1 ROUND=0 BREAK=admit' 'rollout BREAK=publish-unready' 'rollout BREAK=publish-draining'; do
    want_detection "$run" '[0-9]+ of [0-9]+ calls were unexpected'
    rm -f bin/results/rollout.json # keep this expected failure out of the summary of steps.sh
  done
}

check_soak() {
  # Routes do not apply to a pod IP, so only an unenforced rule matches the second pattern.
  want_detection 'soak SEED=1 MINUTES=1 KEEP_GOING=1 BREAK=route,admit,verdict,leak,start' \
    'unexpected call: .* served at api-.*permitted: served canary-' \
    'unexpected call: .*guest-1 to pod IP .*: (served|aborted|limited).*permitted: closed, denied' \
    'plaintext between labeled pods: .*jobs/open-[0-9]+-2 to bystander/.*' \
    'calls failed, but explain exits with 0' \
    'leak: Registrar: goroutines grew .*'
}

want_text() { # BUG FILE TEXT
  grep -qF -- "$3" "registrar/module/$2" || { echo "faults.sh: registrar/module/$2 lacks \"$3\": update the bug \"$1\"" >&2 && exit 2; }
}

want_difference() { # BUG FILE TEXT NEW SUBTESTS
  local tree=$scratch/module source library found exited=0
  mkdir -p "$tree/bin"
  cp -r --parents registrar/module scripts/tools "$tree"
  ln -sf "$PWD"/bin/rust-* "$tree/bin"
  source=$(< "registrar/module/$2")
  echo "${source/"$3"/"$4"}" > "$tree/registrar/module/$2"
  "$tree/scripts/tools/module.sh" build "$tree"
  library=portolan-$(go env GOARCH).so
  echo "{\"Replace\": {\"registrar/internal/envoy/module/$library\": \"$tree/$library\"}}" > "$tree/overlay.json"
  go test -short -vet=off -count=1 -overlay "$tree/overlay.json" ./registrar/internal/envoy/xds/wire \
    -run "^TestWireDifferentialStreams$/$5" > "$scratch/log" 2>&1 || exited=$?
  if [ "$exited" != 0 ] && found=$(grep -Eom 1 'step [0-9]+, .* through the mesh' "$scratch/log"); then
    echo "ok    $1: $found"
  else
    report_miss "the differential test has not detected this bug: $1"
  fi
}

visit_module_bugs() { # FUNCTION
  "$1" 'no SO_LINGER' envoy/src/abi/tcp.rs 'i32::from(is_reset)' 'i32::from(is_reset && false)' 'tcp/^reset$'
  "$1" 'a reset is sent as an end' frames/src/input.rs '(Source::Failed, true)' '(Source::Ended, false)' 'tcp/^reset$'
  "$1" 'a reset does not wait for unsent data' envoy/src/socket/io.rs '.measure(queue) > 0' '.measure(queue) > 1 << 30' './reset_far_ahead'
  "$1" 'a failed write closes' frames/src/output.rs 'self.is_closing || !has_last_words' 'true || has_last_words' './early_answer'
  "$1" 'upgrades do not switch' frames/src/stream.rs 'self.is_guarded || self.is_multiplexed' 'true' 'upgrade/^half-close$'
}

check_texts() { visit_module_bugs want_text; }

check_module() {
  check_texts
  scripts/tools/cargo.sh --version > /dev/null # installs the toolchain
  visit_module_bugs want_difference
}

[ $# -gt 0 ] || set -- late mesh soak module
for part in "$@"; do
  case $part in
    late | mesh | soak | module | texts) "check_$part" ;;
    *) echo "faults.sh: unknown part \"$part\": want late, mesh, soak, module or texts" >&2 && exit 2 ;;
  esac
done
exit "$status"
