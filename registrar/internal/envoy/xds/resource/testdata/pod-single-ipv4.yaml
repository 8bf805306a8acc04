Cluster/app|c1-eth0|8080:
  $ref: pod-single/Cluster/app|c1-eth0|8080
  load_assignment:
    endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 10.1.0.2, port_value: 8080}}}}]}]
  upstream_bind_config: {extra_source_addresses: null}
---
Listener/in|c1-eth0: {$ref: pod-single/Listener/in|c1-eth0, additional_addresses: null}
---
Listener/out-http|c1-eth0: {$ref: pod-single/Listener/out-http|c1-eth0, additional_addresses: null}
---
Listener/out-tcp|c1-eth0: {$ref: pod-single/Listener/out-tcp|c1-eth0, additional_addresses: null}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|http: {$ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|http}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|limit: {$ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|limit}
