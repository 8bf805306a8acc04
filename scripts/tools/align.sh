#!/usr/bin/env bash
# Sets the dependencies that tool modules share with the main module to the main module's versions. Go's build cache can
# share a package only if the package and all of its imports have the same versions, and client-go alone takes minutes to
# compile. This is only an optimization: if a tool no longer builds afterward, revert its module.
# usage: align.sh [MODULE-DIRECTORY...]   (default: the lab's networks, controller-gen and the conformance suite)
# Helm implements interfaces of client-go, so align it only with a release for the same minor version.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
export LC_ALL=C

list_requirements() { # DIRECTORY: prints "PATH VERSION"
  awk '/^require \(/, /^\)/ { if ($2 ~ /^v/) print $1, $2 } /^require [^(]/ { print $2, $3 }' "$1/go.mod" | sort
}
list_differences() { # DIRECTORY: prints "PATH MAIN-VERSION TOOL-VERSION"
  join <(list_requirements "$root") <(list_requirements "$1") | awk '$2 != $3'
}

align_module() { # DIRECTORY
  local differences path ours theirs exclude=
  sed -i -e '/^exclude (/,/^)/d' -e '/^exclude /d' "$1/go.mod"
  for _ in $(seq 10); do
    go -C "$1" mod tidy
    differences=$(list_differences "$1")
    [ -n "$differences" ] || return 0
    while read -r path ours theirs; do
      go -C "$1" mod edit -require="$path@$ours" ${exclude:+"-exclude=$path@$theirs"}
    done <<< "$differences"
    # If go mod tidy raises a version again, another module requires it. Go ignores requirements of an excluded version.
    exclude=1
  done
  printf 'align.sh: these requirements of %s still differ:\n%s\n' "$1" "$differences" >&2
  return 1
}

[ $# -gt 0 ] || set -- "$root"/scripts/{lab/containerd,lab/coredns,lab/flannel,lab/kube-network-policies,tools/controller-gen,tools/conformance}
for module in "$@"; do align_module "$module"; done
