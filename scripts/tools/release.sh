#!/usr/bin/env bash
# Builds the programs of an earlier release from the repository's history.
# usage: release.sh DIRECTORY-WITH-COMMIT TARGET-DIRECTORY
set -euo pipefail
target=$(realpath -m "$2")
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
"$(dirname "$0")/source.sh" "$1" "$source"
cd "$source"
CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -tags grpcnotrace -o built/ ./plugins/portolan
CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o built/ ./registrar
# make takes an existing directory for a finished build, so an interrupted build must not leave one.
mkdir -p "$target"
mv built/* "$target"
