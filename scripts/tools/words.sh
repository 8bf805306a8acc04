#!/usr/bin/env bash
# Rejects words for which the field has a standard term, because readers search for that term. It checks
# prose and identifiers in every file that git does not ignore. usage: words.sh [PATH...]
set -euo pipefail
cd "$(dirname "$0")/../.."

# Each line has a case-insensitive Perl regular expression, a tab, and what to write instead. The
# expressions allow two documented names: the Kustomize component "folders", and the check "CNI folders".
rules='(?<![/`["]|"CNI )folder(?!version)	directory
patience	timeout
remed(y|ies)	fix
processor.time	CPU time
\bat once\b	immediately, or concurrently
\bof (its|their) own\b	its own, or separate
\blook-ups?\b	lookup
behaviour|catalogue|neighbour|licence|(recogni|normali|seriali|initiali)s(e|ing|ation)	the American spelling'

status=0
while IFS=$'\t' read -r pattern fix; do
  result=0
  # Recorded releases and third-party module lists cannot change.
  git grep --untracked -I -n -i -P "$pattern" -- "$@" ':!*go.sum' ':!LICENSE' ':!testdata/releases/*/*' ':!scripts/tools/words.sh' || result=$?
  case $result in
    0) echo "words.sh: in the lines above, write $fix instead" >&2 && status=1 ;;
    1) ;; # no match
    *) exit "$result" ;;
  esac
done <<< "$rules"
exit "$status"
