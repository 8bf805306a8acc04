#!/usr/bin/env bash
# Loads stand-ins for the public images that testdata/tutorial and the guides name, because the lab has no registry.
# They contain podinfo from its Go module, and Debian's Redis, curl and BusyBox. Run it with `make lab-tutorial-images`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
links=$(mktemp -d)
trap 'rm -r "$links"' EXIT

# Both programs choose their function by their name. Debian's redis-server package has the same link, but starts a server.
mkdir "$links/applets"
for applet in sh cat grep nc seq sleep sort uniq; do ln -s "$(command -v busybox)" "$links/applets/$applet"; done
ln -s "$(command -v redis-check-rdb)" "$links/redis-server"

"$here/lab.sh" load ghcr.io/stefanprodan/podinfo:6.9.2 -add "/home/app/podinfo=$here/../../bin/lab/podinfo" "$links"/applets/* "$(command -v curl)"
"$here/lab.sh" load library/redis:7.0.15 "$links/redis-server" "$(command -v redis-cli)"
"$here/lab.sh" load library/busybox:1.37 "$(command -v busybox)" "$links"/applets/*
