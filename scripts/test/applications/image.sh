#!/usr/bin/env bash
# Creates the file system of a pod that runs real programs: unpacks Debian packages and
# their dependencies into a directory. It installs nothing on this machine, so it enables and
# starts no service, and does not depend on the machine's versions of the programs.
# usage: image.sh TARGET   (needs apt-get, and root for its lists of packages)
set -euo pipefail
target=$(realpath -m "$1")
packages=(
  postgresql mariadb-server-core mariadb-client-core redis-server nginx haproxy pgbouncer
  etcd-server etcd-client vsftpd
  busybox-static netcat-openbsd curl openssl python3 python3-flask python3-grpcio nodejs node-express
  dash coreutils util-linux sed grep mawk
  openjdk-17-jre-headless ecj # a compiler of 3 MB; the JDK's is 70 MB
)
# Dependencies of 200 MB that are only needed to compile SQL, configure packages or draw text.
unneeded='libllvm.*|libz3-.*|perl.*|libperl.*|locales|libc-l10n|fonts-.*|dpkg|debconf'

if ! command -v apt-get > /dev/null || [ "$(id -u)" != 0 ]; then
  echo "image.sh: the applications come from Debian packages: run it as root on Debian" >&2
  exit 1
fi
tmp=$(mktemp -d)
trap 'rm -rf "$tmp" "$target.new"' EXIT
mkdir -p "$tmp/archives/partial"
# apt lists all dependencies that do not count as installed. Express would bring 100 MB of packages with this coverage tool.
printf 'Package: node-istanbul\nStatus: install ok installed\nVersion: 99\nArchitecture: all\n' > "$tmp/status"
apt=(apt-get -qq -o "Dir::State::status=$tmp/status" -o "Dir::Cache::archives=$tmp/archives"
  -o APT::Install-Recommends=false -o APT::Sandbox::User=root)

echo "downloading ${packages[*]}"
"$(dirname "$0")/../../tools/apt.sh" update -qq
"${apt[@]}" --yes --print-uris install "${packages[@]}" | sed -n "s/.* \([^ _]*\)_.*\.deb .*/\1/p" |
  grep -vxE "$unneeded" > "$tmp/names"
(cd "$tmp/archives" && xargs "${apt[@]}" download < "$tmp/names")

rm -rf "$target.new"
mkdir -p "$target.new"/usr/{bin,sbin,lib,lib64}
for dir in bin sbin lib lib64; do ln -s "usr/$dir" "$target.new/$dir"; done
unpack() {
  dpkg-deb --fsys-tarfile "$2" | tar -x -C "$1" --keep-directory-symlink --no-same-owner \
    --exclude './usr/share/doc*' --exclude './usr/share/man*' --exclude './usr/share/locale*'
}
export -f unpack
printf '%s\0' "$tmp"/archives/*.deb | xargs -0 -n 1 -P "$(nproc)" bash -euo pipefail -c 'unpack "$0" "$1"' "$target.new"

# Files that the packages' scripts and the kubelet would write.
cd "$target.new/usr/bin"
ln -sf ../lib/postgresql/*/bin/* . # instead of Debian's wrapper, which looks for a cluster of this machine
ln -sf ../lib/jvm/java-*/bin/java .
mv nc.openbsd nc
ln -s mawk awk
cd ../..
cat > etc/passwd <<- END
	root:x:0:0:root:/:/bin/sh
	nobody:x:65534:65534:nobody:/:/bin/sh
	app:x:1000:1000:applications that refuse to be root:/:/bin/sh
END
printf '%s:x:%s:\n' root 0 nogroup 65534 app 1000 > etc/group
printf '127.0.0.1\tlocalhost\n::1\tlocalhost\n' > etc/hosts
echo 'hosts: files dns' > etc/nsswitch.conf
: > etc/resolv.conf
cd /
rm -rf "$target"
mv "$target.new" "$target"
