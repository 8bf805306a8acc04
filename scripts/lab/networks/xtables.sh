#!/usr/bin/env bash
# Unpacks Debian's iptables and ipset, with wrappers in DIRECTORY/xtables. It does not install them, because the portmap
# plugin switches from nftables to iptables if it finds that command, which would change every other lab and test.
# usage: xtables.sh DIRECTORY
set -euo pipefail
# Their other libraries are dependencies of nftables.
packages=(iptables libxtables12 libip4tc2 libip6tc2 libnetfilter-conntrack3 libnfnetlink0 ipset libipset13)
apt=$(realpath "$(dirname "$0")/../../tools/apt.sh")
echo "downloading ${packages[*]}"
mkdir -p "$1"/xtables/.{archives,files}
cd "$1/xtables"
download() { (cd .archives && apt-get -qq -o APT::Sandbox::User=root download "${packages[@]}"); }
download 2> /dev/null || { "$apt" update -qq && download; }
for archive in .archives/*.deb; do dpkg-deb --extract "$archive" .files; done
rm -r .archives

plugins=$(echo .files/usr/lib/*/xtables)
wrap() { # COMMAND PROGRAM
  printf '#!/bin/sh\nhere=${0%%/*}\nLD_LIBRARY_PATH="$here/%s" XTABLES_LIBDIR="$here/%s" exec "$here/%s" "$@"\n' \
    "${plugins%/*}" "$plugins" "$(find .files -path "*/sbin/$2")" > "$1"
  chmod +x "$1"
}
for command in ip{,6}tables; do
  for suffix in '' -save -restore; do wrap "$command$suffix" "$command-nft$suffix"; done
done
wrap ipset ipset
