# The network of K3s: flannel with VXLAN and masquerading, kube-router's NetworkPolicy controller, kube-proxy with iptables.
use_iptables
network_programs+=(flannel)

network_routes_pods() { false; }
network_configure() { # I DIR: flannel's CNI plugin only delegates to bridge, so the list calls bridge directly
  echo "{\"Network\":\"$pods\",\"Backend\":{\"Type\":\"vxlan\"}}" > "$2/flannel.json"
  cat > "$2/etc/cni/net.d/10-lab.conflist" << J
{"cniVersion":"1.0.0","name":"lab","plugins":[
{"type":"bridge","bridge":"cni0","isDefaultGateway":true,"hairpinMode":true,"mtu":1450,
 "ipam":{"type":"host-local","ranges":[[{"subnet":"10.201.$1.0/24"}]],"routes":[{"dst":"$pods"}]}},
{"type":"portmap","capabilities":{"portMappings":true}}]}
J
}
network_boot() { # I
  # Policies apply between the pods of one node only if bridged packets pass iptables.
  sysctl -qw net.bridge.bridge-nf-call-iptables=1 || die "the network flannel needs a kernel module: modprobe br_netfilter"
  try "$hk" kubectl --kubeconfig="$LAB/kubeconfig" patch node "node$1" --patch="{\"spec\":{\"podCIDR\":\"10.201.$1.0/24\"}}"
  NODE_NAME=node$1 exec flannel "$LAB/kubeconfig" "$LAB/node$1/flannel.json" "$services"
}
network_await() { # I
  local j
  try in_node "$1" iptables -S KUBE-ROUTER-FORWARD
  for j in $(seq "$(size)"); do
    [ "$1" = "$j" ] || try in_node "$1" sh -c "ip route show 10.201.$j.0/24 | grep flannel"
  done
}
