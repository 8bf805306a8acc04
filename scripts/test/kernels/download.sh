#!/usr/bin/env bash
# Unpacks the current kernel of a Debian suite into the lab's cache, and links TARGET to it. It uses this machine's
# Debian mirror with separate package lists, so it installs nothing and does not change apt's configuration.
# usage: download.sh SUITE TARGET
set -euo pipefail
suite=$1 target=$2
cache=${XDG_CACHE_HOME:-$HOME/.cache}/portolan-lab
PATH=$PATH:/usr/sbin
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

fail() { echo "download.sh: $*" >&2 && exit 1; }

find_mirror() { apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p; }

run_apt() { # apt-get|apt-cache ARGUMENT...
  "$1" -o "Dir::Etc::sourcelist=$tmp/sources.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$tmp/lists" \
    -o Dir::State::status=/dev/null -o "Dir::Cache=$tmp" -o APT::Architecture=amd64 -o APT::Architectures=amd64 \
    -o APT::Sandbox::User=root -o Acquire::Retries=3 "${@:2}"
}

# Prints the dependencies of a package that hold a kernel or its modules. Newer kernels are split into several packages.
list_parts() { # PACKAGE
  run_apt apt-cache depends "$1" | sed -En 's/^ *Depends: (linux-(image|base|binary|modules)-[0-9].*)/\1/p'
}

unpack() { # PACKAGE DIR: creates DIR only when it is complete
  local part=$2.part deb modules
  echo "downloading $1"
  # shellcheck disable=SC2046 # one word for each package
  (cd "$tmp" && run_apt apt-get -qq download "$1" $(list_parts "$1"))
  rm -rf "$part"
  mkdir -p "$part/usr/lib"
  ln -s usr/lib "$part/lib"
  for deb in "$tmp"/*.deb; do
    # The guest needs none of the hardware drivers, which are most of the package.
    dpkg-deb --fsys-tarfile "$deb" | tar -x -C "$part" --keep-directory-symlink --no-same-owner \
      --exclude '*/kernel/drivers/*/*/*' --exclude '*/kernel/sound'
  done
  modules=("$part"/lib/modules/*)
  depmod -b "$part" "${modules[0]##*/}"
  cp "$(find "$part" -type f -name 'vmlinuz*' -print -quit)" "$part/vmlinuz"
  mv "$part" "$2"
}

command -v apt-get > /dev/null || fail "the kernels come from Debian packages: run it on Debian"
[ -n "$(find_mirror)" ] || "$(dirname "$0")/../../tools/apt.sh" update -qq
mirror=$(find_mirror)
[ -n "$mirror" ] || fail "apt has no source of Debian's main archive: add one"
mkdir -p "$tmp/lists/partial" "$cache" "$(dirname "$target")"
echo "deb [target=Packages signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" > "$tmp/sources.list"
run_apt apt-get -qq update --error-on=any
package=$(list_parts linux-image-amd64)
[ -n "$package" ] || fail "the suite $suite has no package linux-image-amd64: choose another suite"

dir=$cache/$package
(
  flock 9 # another checkout may be downloading the same kernel
  [ -d "$dir" ] || unpack "$package" "$dir"
) 9> "$cache/linux.lock"
ln -sfn "$dir" "$target"
