#!/usr/bin/env bash
# Fails if the messages, the Go packages in api/ or the importable packages in plugins/ lack or
# changed something that an earlier release has, because other programs are built on them.
# usage: compatible.sh TOOLS-DIRECTORY
set -euo pipefail
tools=$(cd "$1" && pwd)
cd "$(dirname "$0")/../.."
module=$(go list -m)
api=$module/api
old=$(mktemp -d)
trap 'rm -rf "$old"' EXIT

status=0
for release in testdata/releases/*/; do
  name=$(basename "$release")
  mkdir "$old/$name"
  scripts/tools/source.sh "$release" "$old/$name" api plugins go.mod go.sum
  (cd api && "$tools/buf" breaking --against "$old/$name/api") || status=1
  (cd "$old/$name" && "$tools/apidiff" -m -w "$old/$name.exports" "$api")
  # It exits with 0 whatever it finds.
  changes=$("$tools/apidiff" -m -incompatible "$old/$name.exports" "$api")
  [ -z "$changes" ] || { echo "$changes" && status=1; }
  for package in plugins/capture plugins/connection; do
    # Release 2 already changed plugins/capture incompatibly (Config.TCPPorts, SetTCPPorts and the
    # Port constants), and release 1 has no plugins/connection.
    [ "$name" != 1 ] || continue
    (cd "$old/$name" && "$tools/apidiff" -w "$old/$name.exports" "$module/$package")
    changes=$("$tools/apidiff" -incompatible "$old/$name.exports" "$module/$package")
    [ -z "$changes" ] || { printf '%s:\n%s\n' "$package" "$changes" && status=1; }
  done
  [ "$status" = 0 ] || { echo "programs that were built on release $name break: keep what it has, and add the new beside it" >&2 && exit 1; }
done
