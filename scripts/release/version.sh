#!/usr/bin/env bash
# Prints the version of the checkout: its tag, or Go's pseudo-version of the commit, which `go install` reports too. The
# result is always a semantic version, because Helm and Krew accept nothing else.
set -euo pipefail
cd "$(dirname "$0")/../.."
if ! commit=$(git rev-parse --verify HEAD 2> /dev/null); then
  echo v0.0.0-dev
  exit
fi
# The highest tag comes first, and v1.0.0 is higher than v1.0.0-rc.1.
list_tags() { git -c versionsort.suffix=- tag --list --sort=-v:refname "$@" HEAD 'v[0-9]*.[0-9]*.[0-9]*'; }
version=$(list_tags --points-at | sed -n 1p)
if [ -z "$version" ]; then
  # Go ignores malformed tags, and major versions that the module's path does not have.
  base=$(list_tags --merged | sed -nE '/^v[01](\.(0|[1-9][0-9]*)){2}(-[0-9A-Za-z.-]+)?$/p' | sed -n 1p)
  case $base in
    '') version=v0.0.0- ;;
    *-*) version=$base.0. ;;
    *) version=${base%.*}.$((${base##*.} + 1))-0. ;;
  esac
  version+=$(TZ=UTC git log -1 --no-show-signature --format=%cd --date=format-local:%Y%m%d%H%M%S)-${commit:0:12}
fi
# Unlike Go, ignore untracked files, which a release does not contain.
[ -z "$(git status --porcelain --untracked-files=no)" ] || version+=+dirty
echo "$version"
