#!/usr/bin/env bash
# Makes kube-network-policies queue packets with xtables' NFQUEUE target instead of nftables' queue statement. The two
# are equivalent, but some kernels lack CONFIG_NFT_QUEUE. Writes the changed module, and a go.mod that uses it.
# usage: patch.sh DIRECTORY   (in this module's directory)
set -euo pipefail
module=sigs.k8s.io/kube-network-policies
go mod download "$module"
cp -r --no-preserve=mode "$(go list -m -f '{{.Dir}}' "$module")" "$1/patched"
controller=$1/patched/pkg/networkpolicy/controller.go
sed -i -e 's,^\t"github.com/google/nftables/expr",&\n\t"github.com/google/nftables/xt",' \
  -e 's,&expr.Queue{Num: \([^}]*\)},\&expr.Target{Name: "NFQUEUE"\, Info: new(xt.Unknown(binaryutil.NativeEndian.PutUint16(\1)))},' \
  -e 's,queue.Flag = .*,panic("the lab does not support FailOpen"),' "$controller"
go -C "$1/patched" mod edit -go=1.27 # for new with an expression
cp go.mod go.sum "$1"
go mod edit -replace="$module=$1/patched" "$1/go.mod"
