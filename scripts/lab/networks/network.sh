# The lab's pod network, which lab.sh sources. The file NETWORK.sh beside this one may redefine the hooks below. A running
# lab keeps its network, whatever LAB_NETWORK is later.
network=$(cat "$LAB/network" 2> /dev/null || echo "${LAB_NETWORK:-bridge}")
network_programs=() # the files that it needs in bin/lab
proxy_mode=nftables
network_routes_pods() { true; } # succeeds if nodes need plain routes to each other's pods
network_boot() { :; }           # I: runs in the node, in the background, once the API server is ready
network_await() { :; }          # I: waits until the node's network works

use_iptables() { # selects kube-proxy's iptables mode, and the unpacked iptables and ipset
  proxy_mode=iptables
  network_programs+=(xtables)
  PATH=$root/bin/lab/xtables:$PATH
}

case $network in
  bridge | flannel | ptp) . "$here/networks/$network.sh" ;;
  *) die "LAB_NETWORK=$network: use bridge, flannel or ptp" ;;
esac
