#!/usr/bin/env bash
# Runs make once for each step, even after a failure. Then prints the slowest tests, the wall and
# CPU time of each stage, every repeat and every failure. Exits with 1 if a step failed, or changed the mode or owner of /tmp.
# usage: steps.sh STAGE...
#
# A step is a target with its variables, such as 'soak SEED=1'. With the prefix 'nice', it has the lowest CPU priority.
# A STAGE is one step, or lists of steps that run concurrently: 'a; b & c' runs a and then b, while c runs.
# Concurrent steps must not build the same files, so an earlier stage must build what they share.
set -euo pipefail
cd "$(dirname "$0")/../.."
results=bin/results
rm -rf "$results"
mkdir -p "$results"
ticks_per_second=$(getconf CLK_TCK)
touch "$results"/{rows,failures}.txt # files, because concurrent steps run in subshells

# The CPU time of the whole machine. The time of this shell's children would miss the lab, whose
# processes are daemons.
read_cpu_ticks() { awk '/^cpu / { print $2 + $3 + $4 + $7 + $8 }' /proc/stat; }

# Between two steps, CPU time belongs to other programs. It must stay high for five seconds, so that
# the kernel's cleanup after a step does not count.
is_machine_busy() {
  local start
  for _ in $(seq 10); do
    start=$(read_cpu_ticks)
    sleep 0.5
    [ $(($(read_cpu_ticks) - start)) -ge $((ticks_per_second / 4)) ] || return 1 # half a CPU
  done
}

# A step is void if its callers missed their rate, so that it has checked nothing. Its recipe then prints a line that
# starts with "void: ", and exits with 3, as other tools do when they fail. With -j, another recipe may have failed too.
is_step_void() { # LOG
  tail -n 1 "$1" | grep -q '\] Error 3$' && grep -q '^void: ' "$1" && [ "$(grep -Ec '^make[][0-9]*: \*\*\* \[' "$1")" = 1 ]
}

format_duration() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); } # SECONDS

add_row() { # NAME RESULT START-SECONDS [START-TICKS]
  local cpu=
  [ $# = 3 ] || cpu=$(format_duration $((($(read_cpu_ticks) - $4) / ticks_per_second)))
  printf '%-30s %6s %6s  %s\n' "$1" "$(format_duration $((SECONDS - $3)))" "$cpu" "$2" >> "$results/rows.txt"
}

# Every user of the machine depends on these, and the tests run as root.
read_tmp_permissions() { stat -L -c 'mode %a, owner %u:%g' /tmp; }

run_make() { # [nice] ARGUMENT...
  if [ "$1" = nice ]; then nice -n 19 make --no-print-directory "${@:2}"; else make --no-print-directory "$@"; fi
}

run_step() { # alone|concurrent STEP
  local start=$SECONDS ticks arguments name log status=0 result tmp_before tmp_after
  ticks=$(read_cpu_ticks)
  tmp_before=$(read_tmp_permissions)
  read -ra arguments <<< "$2"
  name=${arguments[*]}
  name=${name#nice }
  log=$results/${name//[^A-Za-z0-9]/-}.log
  if [ "$1" = alone ]; then
    printf '\n== %s\n' "$name"
    run_make "${arguments[@]}" 2>&1 | tee "$log" || status=$?
  else
    run_make "${arguments[@]}" < /dev/null > "$log" 2>&1 || status=$?
    { flock 9 && printf '\n== %s\n' "$name" && cat "$log"; } 9< "$results"
  fi
  if [ "$status" = 0 ]; then
    result=ok
  elif ! is_step_void "$log"; then
    result=FAILED
  elif [ "$1" = concurrent ]; then
    result='FAILED: void, so it needs its own stage'
  elif is_machine_busy; then
    result='void: other programs kept the machine busy'
  else
    result='FAILED: void on an idle machine'
  fi
  tmp_after=$(read_tmp_permissions)
  [ "$tmp_after" = "$tmp_before" ] || result="FAILED: changed /tmp from $tmp_before to $tmp_after"
  case $result in FAILED*) echo "make $name" >> "$results/failures.txt" ;; esac
  if [ "$1" = alone ]; then add_row "$name" "$result" "$start" "$ticks"; else add_row "  $name" "$result" "$start"; fi
}

# The lists form a pipeline, because Ctrl-C does not reach the background jobs of a script.
run_concurrently() { # LIST...
  local steps step
  [ $# -gt 0 ] || return 0
  IFS=';' read -ra steps <<< "$1"
  { for step in "${steps[@]}"; do run_step concurrent "$step"; done >&3 3>&- | run_concurrently "${@:2}"; } 3>&1
}

run_stage() { # STAGE
  local start=$SECONDS ticks lists steps step
  IFS='&' read -ra lists <<< "${1//$'\n'/ }"
  if [ ${#lists[@]} = 1 ]; then
    IFS=';' read -ra steps <<< "${lists[0]}"
    for step in "${steps[@]}"; do run_step alone "$step"; done
    return
  fi
  ticks=$(read_cpu_ticks)
  printf '\n== concurrently, with logs in %s: %s\n' "$results" "$1"
  run_concurrently "${lists[@]}"
  add_row 'the steps above, concurrently' '' "$start" "$ticks"
}

# Prints "SECONDS PACKAGE TEST" for each test with this result.
list_tests() { # ACTION-PATTERN TEST-PATTERN
  find "$results" -name '*.json' -exec cat {} + |
    sed -En 's,.*"Action":"('"$1"')"\,"Package":"'"$(go list -m)"'/([^"]*)"\,"Test":"('"$2"')"\,"Elapsed":([0-9.]+).*,\4 \2 \3,p'
}

# CI systems cut long logs in the middle, so the end repeats the last lines that each failed test has logged.
print_failed_tests() {
  local package name
  list_tests fail '.*' | while read -r _ package name; do
    echo "$package $name"
    find "$results" -name '*.json' -exec cat {} + | { grep -F "/$package\",\"Test\":\"$name\",\"Output\":\"    " || true; } |
      tail -n 4 | sed -E 's/.*"Output":" +/    /; s/(\\n)?"\}$//; s/\\"/"/g' | cut -c 1-300
  done
}

# Prints how often each test has called wait.NoteRepeat, and why.
list_repeats() {
  find "$results" -name '*.json' -exec cat {} + |
    sed -En 's,.*"Action":"attr"\,"Package":"'"$(go list -m)"'/([^"]*)"\,"Test":"([^"]*)"\,"Key":"repeat"\,"Value":"(.*)".*,\1 \2: \3,p' |
    cut -c 1-300 | sort | uniq -c
}

# On a real node, the pods compete for the CPUs with a few other cgroups. In the root cgroup, each thread of each step can count as
# much as a whole cgroup. A busy step would then stall the lab's pods for seconds. All runs share one cgroup, which is never
# removed, because a kept lab or another run may still use it.
leave_root_cgroup() {
  local root=/sys/fs/cgroup/cpu entry='[:,]cpu(,.*)?:/$'
  [ ! -e /sys/fs/cgroup/cgroup.controllers ] || root=/sys/fs/cgroup entry='^0::/$'
  grep -Eq "$entry" /proc/$$/cgroup && [ -w $root/cgroup.procs ] || return 0
  # The top of a container's cgroup namespace also appears as /, but only the real root lacks this file.
  [ ! -e $root/cgroup.type ] || return 0
  mkdir -p $root/portolan-steps
  echo $$ > $root/portolan-steps/cgroup.procs
}

leave_root_cgroup
first_ticks=$(read_cpu_ticks)
for stage in "$@"; do run_stage "$stage"; done
add_row total '' 0 "$first_ticks"

printf '\n== the 30 slowest tests\n'
list_tests 'pass|fail' '[^"/]*' | sort -rn | awk 'NR <= 30 { printf "%6.1f s  %s %s\n", $1, $2, $3 }'
printf '\n== steps\n%-30s %6s %6s\n' '' wall CPU
cat "$results/rows.txt"
repeats=$(list_repeats)
[ -z "$repeats" ] || printf '\n== repeats\n%s\n' "$repeats"
if [ -s "$results/failures.txt" ]; then
  printf '\n== failures\n'
  cat "$results/failures.txt"
  print_failed_tests
fi
printf '\ntests: %d passed, %d failed\n' "$(list_tests pass '.*' | wc -l)" "$(list_tests fail '.*' | wc -l)"
[ ! -s "$results/failures.txt" ]
