#!/usr/bin/env bash
# Unpacks prometheus or promtool from Debian's package. It does not install the package, which would
# start a server on this machine. usage: prometheus.sh TARGET   (needs apt-get, and root for its lists)
set -euo pipefail
target=$1
program=$(basename "$target")
if ! command -v apt-get > /dev/null || [ "$(id -u)" != 0 ]; then
  echo "prometheus.sh: $program comes from Debian's package prometheus: run this as root on Debian, or copy $program to $target" >&2
  exit 1
fi
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
apt=("$(realpath "$(dirname "$0")")/apt.sh" -qq -o APT::Sandbox::User=root)
"${apt[@]}" update
(cd "$tmp" && "${apt[@]}" download prometheus)
dpkg-deb --fsys-tarfile "$tmp"/prometheus_*.deb | tar -x -C "$tmp" "./usr/bin/$program"
install -m 755 "$tmp/usr/bin/$program" "$target.new"
mv "$target.new" "$target"
