# The network of kind: a routed veth pair for each pod, plain routes between the nodes, masquerading of traffic that leaves
# the pod range, kube-network-policies, and kube-proxy with iptables.
use_iptables
network_programs+=(ptp kube-network-policies)

network_configure() { # I DIR
  cp "$root/bin/lab/ptp" "$2/opt/cni/bin/"
  cat > "$2/etc/cni/net.d/10-lab.conflist" << J
{"cniVersion":"0.3.1","name":"lab","plugins":[
{"type":"ptp","ipam":{"type":"host-local","ranges":[[{"subnet":"10.201.$1.0/24"}]],"routes":[{"dst":"0.0.0.0/0"}]}},
{"type":"portmap","capabilities":{"portMappings":true}}]}
J
}
network_boot() { # I
  iptables -t nat -A POSTROUTING -s "$pods" ! -d "$pods" -j MASQUERADE
  exec kube-network-policies "$LAB/kubeconfig"
}
network_await() { try in_node "$1" nft list table inet kube-network-policies; } # I
