#!/usr/bin/env bash
# Installs the Debian packages of missing commands. Prints nothing if none is missing.
# usage: packages.sh COMMAND...   (pip stands for python3 -m pip)
set -euo pipefail

has() {
  case $1 in
    pip) python3 -m pip --version || /usr/bin/python3 -m pip --version ;;
    gcc) command -v gcc && test -e /usr/include/stdlib.h ;; # the race detector needs cgo
    chromium) [ -n "${CHROMIUM:-}" ] || command -v chromium ;; # CHROMIUM names another browser
    fonts-* | libc6-*) dpkg-query -W -f '${Status}' "$1" | grep 'ok installed' ;;
    *) command -v "$1" || test -x "/usr/sbin/$1" ;;
  esac > /dev/null 2>&1
}
package() {
  case $1 in
    ip) echo iproute2 ;;
    nft) echo nftables ;;
    nsenter | unshare) echo util-linux ;;
    pip) echo python3-pip ;;
    gcc) echo gcc libc6-dev ;;
    musl-gcc) echo musl-tools ;;
    depmod | modprobe) echo kmod ;;
    xz) echo xz-utils ;;
    qemu-system-x86_64) echo qemu-system-x86 ;;
    qemu-*) echo qemu-user ;;
    pgrep | sysctl) echo procps ;;
    redis-check-rdb) echo redis-tools ;;
    systemctl) echo systemd ;;
    *) echo "$1" ;; # curl, git, openssl, mount, runc
  esac
}

missing=()
for command in "$@"; do
  has "$command" || missing+=($(package "$command"))
done
[ ${#missing[@]} -gt 0 ] || exit 0
if ! command -v apt-get > /dev/null || [ "$(id -u)" != 0 ]; then
  echo "packages.sh: install these packages first: ${missing[*]} (on Debian, as root, this script installs them)" >&2
  exit 1
fi
echo "installing ${missing[*]}"
export DEBIAN_FRONTEND=noninteractive
apt=$(dirname "$0")/apt.sh
"$apt" update -qq
"$apt" install -y -qq --no-install-recommends "${missing[@]}" > /dev/null
