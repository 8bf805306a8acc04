#!/usr/bin/env bash
# Builds the lab's programs and its two images into bin/lab. Each upstream program has its own module with
# pinned versions. All checkouts share a cache of the results; their names depend on the module's files, the
# compiler and its flags. The lab does not need the programs from spire on, which only tests use.
# usage: build.sh [hyperkube|containerd|coredns|flannel|kube-network-policies|xtables|spire|conformance|echo|flagger|certmanager|otlpreceiver|podinfo|traefik|seaweedfs|hyperkube-oldest]...
# environment: KUBERNETES (source, or packages for conda-forge's build; the default is packages if micromamba is
# installed on an amd64 machine, unless LONG is set), LAB_NETWORK (adds the programs of flannel or ptp)
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
bin=$root/bin/lab
cache=${XDG_CACHE_HOME:-$HOME/.cache}/portolan-lab
export CGO_ENABLED=0 GOGC=400 # as in the Makefile
packages=(kubernetes-{server,node,client}=1.34.3)
oldest_packages=(kubernetes-{server,node,client}=1.31.4) # the oldest minor version that README.md promises
# The programs that come only from conda-forge: their package's version, and its binary.
declare -A applications=([traefik]='3.7.1 traefik' [seaweedfs]='4.18 weed')

home() { # PROGRAM: prints its module directory
  case $1 in
    spire | conformance | echo | flagger | certmanager | otlpreceiver | podinfo) echo "$root/scripts/tools/$1" ;;
    hyperkube-oldest) echo "$here/hyperkube" ;; # for its etcd
    *) echo "$here/$1" ;;
  esac
}
version() { # PROGRAM MODULE: the pinned version
  sed -n "s,^\(require \|\t\)$2 \(v[^ ]*\).*,\2,p" "$(home "$1")/go.mod"
}
ldflags() { # PROGRAM: flags that set its reported version, as upstream releases do
  local v
  case $1 in
    hyperkube)
      v=$(version hyperkube k8s.io/kubernetes)
      local package=k8s.io/component-base/version minor=${v#v*.}
      echo "-X $package.gitVersion=$v -X $package.gitMajor=1 -X $package.gitMinor=${minor%%.*}"
      ;;
    spire) # its own packages take the version without the v
      v=$(version spire github.com/spiffe/spire)
      echo "-X github.com/spiffe/spire/pkg/common/version.gittag=${v#v}"
      ;;
    containerd) echo "-X github.com/containerd/containerd/v2/version.Version=$(version containerd github.com/containerd/containerd/v2)" ;;
  esac
}
target() { # PROGRAM: the packages to install
  case $1 in containerd | spire | echo | flagger | podinfo) echo tool ;; kube-network-policies) echo . tool ;; *) echo . ;; esac
}
key() { # PROGRAM FLAG...: a hash of everything that the result depends on
  local program=$1
  shift
  (
    cd "$(home "$program")"
    shopt -s nullglob
    { go env GOVERSION GOARCH && echo "$@" && sha256sum go.mod go.sum ./*.go ./*.sh; } | sha256sum | cut -c1-16
  )
}
compile() { # PROGRAM DIR FLAG...
  echo "building $1 (takes minutes if Go's build cache is cold)"
  (cd "$(home "$1")" && GOBIN=$2 go install "${@:3}" $(target "$1"))
}
compile_patched() { # PROGRAM DIR FLAG...: compiles with the changes of the module's patch.sh
  mkdir -p "$2/.source"
  (cd "$(home "$1")" && ./patch.sh "$2/.source")
  compile "$@" -modfile="$2/.source/go.mod"
  rm -rf "$2/.source"
}
unpack_xtables() { "$here/networks/xtables.sh" "$2"; } # xtables DIR
create_prefix() { # DIR PACKAGE...: installs packages from conda-forge into DIR/.packages
  command -v micromamba > /dev/null || { echo "build.sh: install micromamba to get ${*:2} from conda-forge" >&2 && exit 1; }
  MAMBA_ROOT_PREFIX=$1/.mamba micromamba create --quiet --yes --override-channels --channel conda-forge \
    --prefix "$1/.packages" "${@:2}"
  rm -rf "$1/.mamba"
}
install_application() { # PROGRAM DIR
  local pinned binary
  read -r pinned binary <<< "${applications[$1]}"
  echo "installing $1 $pinned from conda-forge"
  create_prefix "$2" "$1=$pinned"
  mv "$2/.packages/bin/$binary" "$2/"
}
install_packages() { # PROGRAM DIR FLAG...: creates a hyperkube that runs conda-forge's binaries
  echo "installing ${packages[*]} from conda-forge"
  create_prefix "$2" "${packages[@]}"
  # conda-forge's etcd 3.4.16 is too old for the API server's streaming lists, which the registrar uses.
  (cd "$(home "$1")" && go build "${@:3}" -o "$2/.packages/bin/etcd" go.etcd.io/etcd/server/v3)
  printf '#!/bin/sh\nname=$1\nshift\nexec "$(dirname "$(readlink -f "$0")")/.packages/bin/$name" "$@"\n' > "$2/$1"
  chmod +x "$2/$1"
}
use_packages() {
  case ${KUBERNETES:-} in
    packages) true ;;
    source) false ;;
    '') [ -z "${LONG:-}" ] && [ "$(uname -m)" = x86_64 ] && command -v micromamba > /dev/null ;;
    *) echo "build.sh: KUBERNETES=$KUBERNETES: use source or packages" >&2 && exit 2 ;;
  esac
}
program() { # PROGRAM: builds it into the cache if it is not there, and links it into bin/lab
  case $1 in spire) local -x CGO_ENABLED=1 ;; esac # the server uses SQLite, which needs cgo
  local flags=(-trimpath -tags no_btrfs -ldflags "-s -w $(ldflags "$1")") create=compile inputs=() dir file
  if [ "$1" = hyperkube-oldest ]; then local packages=("${oldest_packages[@]}"); fi
  if [ "$1" = hyperkube-oldest ] || { [ "$1" = hyperkube ] && use_packages; }; then create=install_packages inputs=("${packages[@]}"); fi
  if [ -e "$(home "$1")/patch.sh" ]; then create=compile_patched; fi
  if [ "$1" = xtables ]; then
    create=unpack_xtables dir=$cache/$1-$(cat /etc/os-release "$here/networks/xtables.sh" | sha256sum | cut -c1-16)
  elif [ -v "applications[$1]" ]; then
    create=install_application dir=$cache/$1-${applications[$1]% *}
  else
    dir=$cache/$1-$(key "$1" "${flags[@]}" "${inputs[@]}")
  fi
  [ -d "$dir" ] || (
    flock 9 # another checkout may be building the same program
    [ ! -d "$dir" ] || exit 0
    rm -rf "$dir.part"
    "$create" "$1" "$dir.part" "${flags[@]}"
    mv "$dir.part" "$dir"
  ) 9> "$cache/$1.lock"
  for file in "$dir"/*; do ln -sfn "$file" "$bin/${file##*/}"; done
}
images() { # builds the images of the test program, which is also the pause container, and of CoreDNS
  (cd "$root" && go build -trimpath -ldflags '-s -w' -o "$bin/" ./scripts/lab/app ./scripts/lab/pack)
  "$bin/pack" -o "$bin/app.tar" -name registry.k8s.io/pause:3.10.1,docker.io/library/echo:dev "$bin/app"
  "$bin/pack" -o "$bin/coredns.tar" -name registry.k8s.io/coredns/coredns:lab "$bin/coredns"
}

mkdir -p "$bin" "$cache"
if [ $# -gt 0 ]; then
  for p in "$@"; do program "$p"; done
  exit
fi
case ${LAB_NETWORK:-bridge} in
  bridge) network_programs=() ;;
  flannel) network_programs=(flannel xtables) ;;
  ptp) network_programs=(kube-network-policies xtables) ;;
  *) echo "build.sh: LAB_NETWORK=$LAB_NETWORK: use bridge, flannel or ptp" >&2 && exit 2 ;;
esac
for p in hyperkube containerd coredns "${network_programs[@]}"; do program "$p"; done
images
