ClusterLoadAssignment/payments.aether.internal: {cluster_name: payments.aether.internal}
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.9, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 7
    - endpoint: {address: {socket_address: {address: 10.0.0.10, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
    - endpoint: {address: {socket_address: {address: 'fd00::1', port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - locality: {region: r1, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
    - endpoint: {address: {socket_address: {address: 10.0.0.2, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - locality: {region: r1, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.3, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
  - locality: {region: r1, zone: b}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.2, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
    priority: 1
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.4, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
    priority: 2
  - locality: {region: r2, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
    priority: 2
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - locality: {region: r1, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.3, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
  - locality: {region: r2, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
    priority: 1
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - locality: {region: r2, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - locality: {region: r1, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.3, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
  - locality: {region: r2, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - locality: {region: r1}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
  - locality: {region: r2, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.2, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
    priority: 1
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - locality: {region: r1, zone: a}
    lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 9
    - endpoint: {address: {socket_address: {address: 10.0.0.2, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
---
ClusterLoadAssignment/payments.aether.internal:
  $ref: endpoints/ClusterLoadAssignment/payments.aether.internal
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.0.0.1, port_value: 15008}}}
      health_status: HEALTHY
      load_balancing_weight: 1
