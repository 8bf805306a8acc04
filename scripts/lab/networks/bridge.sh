# A bridge on each node, and plain routes between the nodes. Nothing is masqueraded, and NetworkPolicies have no effect.
network_configure() { # I DIR: writes the node's CNI configuration below the directory of its disk
  cat > "$2/etc/cni/net.d/10-lab.conflist" << J
{"cniVersion":"1.1.0","name":"lab","plugins":[
{"type":"bridge","bridge":"cni0","isGateway":true,"ipMasq":false,"hairpinMode":true,
 "ipam":{"type":"host-local","ranges":[[{"subnet":"10.201.$1.0/24"}]],"routes":[{"dst":"0.0.0.0/0"}]}},
{"type":"portmap","capabilities":{"portMappings":true}}]}
J
}
