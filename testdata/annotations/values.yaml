# What annotations mean: the pod's ports with their protocols and the default port, or the
# error that refuses them.

- name: no annotation
  annotations: {aether.io/managed: "true"}
  ports: [8080=http]
  default: 8080
- name: port alone
  annotations: {endpoint.aether.io/port: "9000"}
  ports: [9000=http]
  default: 9000
- name: ports with 8080 first
  annotations: {endpoint.aether.io/ports: "8080,9090"}
  ports: [8080=http, 9090=http]
  default: 8080
- name: ports with 8080 last
  annotations: {endpoint.aether.io/ports: "9090=h2,8080"}
  ports: [8080=http, 9090=h2]
  default: 8080
- name: 8080 is tcp
  annotations: {endpoint.aether.io/ports: "9090,8080=tcp"}
  ports: [8080=tcp, 9090=http]
  default: 8080
- name: "ports without 8080: the first listed"
  annotations: {endpoint.aether.io/ports: "9090,3000"}
  ports: [3000=http, 9090=http]
  default: 9090
- name: the first listed may be tcp
  annotations: {endpoint.aether.io/ports: "5432=tcp,9090"}
  ports: [5432=tcp, 9090=http]
  default: 5432
- name: port wins over 8080
  annotations: {endpoint.aether.io/port: "9090", endpoint.aether.io/ports: "8080,9090"}
  ports: [8080=http, 9090=http]
  default: 9090
- name: port is added to the set
  annotations: {endpoint.aether.io/port: "7000", endpoint.aether.io/ports: "8080,9090"}
  ports: [7000=http, 8080=http, 9090=http]
  default: 7000
- name: port keeps the protocol of its entry
  annotations: {endpoint.aether.io/port: "9090", endpoint.aether.io/ports: "8080,9090=h2"}
  ports: [8080=http, 9090=h2]
  default: 9090
- name: duplicates fold
  annotations: {endpoint.aether.io/ports: "80,80"}
  ports: [80=http]
  default: 80
- name: aliases fold
  annotations: {endpoint.aether.io/ports: "9090=h2,9090=grpc,9090=http2"}
  ports: [9090=h2]
  default: 9090
- name: http by name
  annotations: {endpoint.aether.io/ports: "8080=http,8080"}
  ports: [8080=http]
  default: 8080
- name: blanks around commas
  annotations: {endpoint.aether.io/ports: " 8080 ,\t9090=tcp "}
  ports: [8080=http, 9090=tcp]
  default: 8080
- name: a YAML block
  annotations: {endpoint.aether.io/port: "9090\n", endpoint.aether.io/ports: "8080,\n9090=h2\n"}
  ports: [8080=http, 9090=h2]
  default: 9090
- name: "a YAML block with indented lines and Windows' ends"
  annotations: {endpoint.aether.io/ports: "8080,\r\n  9090=h2,\r\n  5432=tcp\r\n"}
  ports: [5432=tcp, 8080=http, 9090=h2]
  default: 8080
- name: protocols in any case
  annotations: {endpoint.aether.io/ports: "8080=HTTP,9090=gRPC,5432=Tcp"}
  ports: [5432=tcp, 8080=http, 9090=h2]
  default: 8080
- name: 80 as the default
  annotations: {endpoint.aether.io/port: "80", endpoint.aether.io/ports: "8080"}
  ports: [80=http, 8080=http]
  default: 80
- name: 80 as the first listed
  annotations: {endpoint.aether.io/ports: "80,9090"}
  ports: [80=http, 9090=http]
  default: 80
- name: 80 as tcp
  annotations: {endpoint.aether.io/ports: "8080,80=tcp"}
  ports: [80=tcp, 8080=http]
  default: 8080
- name: the bounds
  annotations: {endpoint.aether.io/ports: "1,65535"}
  ports: [1=http, 65535=http]
  default: 1
- name: a pure client
  annotations: {endpoint.aether.io/ports: "none"}
  ports: []
  default: 0
- name: a pure client with blanks
  annotations: {endpoint.aether.io/ports: " none\n"}
  ports: []
  default: 0
- name: a pure client in capitals
  annotations: {endpoint.aether.io/ports: "None"}
  ports: []
  default: 0

- annotations: {aether.io/managed: ""}
  error: 'aether.io/managed="": neither "true" nor "false"; write "true" to join the mesh, "false" to stay out'

- annotations: {endpoint.aether.io/port: ""}
  error: 'endpoint.aether.io/port="": empty value; write a number in 1-65535, such as 8080'
- annotations: {endpoint.aether.io/port: "0"}
  error: 'endpoint.aether.io/port="0": "0": must not be 0 or start with 0; write a number in 1-65535, such as 8080'
- annotations: {endpoint.aether.io/port: "08080"}
  error: 'endpoint.aether.io/port="08080": "08080": must not be 0 or start with 0; write "8080"'
- annotations: {endpoint.aether.io/port: "65536"}
  error: 'endpoint.aether.io/port="65536": "65536": not in 1-65535; write a number in 1-65535, such as 8080'
- annotations: {endpoint.aether.io/port: "+80"}
  error: 'endpoint.aether.io/port="+80": "+80": only the digits 0-9 are allowed; write "80"'
- annotations: {endpoint.aether.io/port: " \n"}
  error: 'endpoint.aether.io/port=" \n": empty value; write a number in 1-65535, such as 8080'
- annotations: {endpoint.aether.io/port: "80 80"}
  error: 'endpoint.aether.io/port="80 80": not a single port number; replace the key with endpoint.aether.io/ports="80,80"'
- annotations: {endpoint.aether.io/port: "http"}
  error: 'endpoint.aether.io/port="http": "http": only the digits 0-9 are allowed; write a number in 1-65535, such as 8080'
- annotations: {endpoint.aether.io/port: "８０"}
  error: 'endpoint.aether.io/port="８０": "８０": only the digits 0-9 are allowed; write a number in 1-65535, such as 8080'
- annotations: {endpoint.aether.io/port: "8080=h2"}
  error: 'endpoint.aether.io/port="8080=h2": not a single port number; replace the key with endpoint.aether.io/ports="8080=h2"'
- annotations: {endpoint.aether.io/port: "8080,9090"}
  error: 'endpoint.aether.io/port="8080,9090": not a single port number; replace the key with endpoint.aether.io/ports="8080,9090"'
- annotations: {endpoint.aether.io/port: "none"}
  error: 'endpoint.aether.io/port="none": not a single port number; replace the key with endpoint.aether.io/ports="none"'
- annotations: {endpoint.aether.io/port: "15008"}
  error: 'endpoint.aether.io/port="15008": port 15008 belongs to the mesh; serve on another port'

- annotations: {endpoint.aether.io/ports: ""}
  error: 'endpoint.aether.io/ports="": empty value; list the ports, or write "none" for a pod that only calls others'
- annotations: {endpoint.aether.io/ports: " \t\n"}
  error: 'endpoint.aether.io/ports=" \t\n": empty value; list the ports, or write "none" for a pod that only calls others'
- annotations: {endpoint.aether.io/ports: "8080,"}
  error: 'endpoint.aether.io/ports="8080,": empty element; remove the extra comma'
- annotations: {endpoint.aether.io/ports: ",8080"}
  error: 'endpoint.aether.io/ports=",8080": empty element; remove the extra comma'
- annotations: {endpoint.aether.io/ports: "8080,,9090"}
  error: 'endpoint.aether.io/ports="8080,,9090": empty element; remove the extra comma'
- annotations: {endpoint.aether.io/ports: ","}
  error: 'endpoint.aether.io/ports=",": empty value; list the ports, or write "none" for a pod that only calls others'
- annotations: {endpoint.aether.io/ports: "abc"}
  error: 'endpoint.aether.io/ports="abc": "abc": only the digits 0-9 are allowed; write 1-65535, as in "8080,9090=h2,5432=tcp"'
- annotations: {endpoint.aether.io/ports: "8080;9090"}
  error: 'endpoint.aether.io/ports="8080;9090": "8080;9090": only the digits 0-9 are allowed; write "8080,9090"'
- annotations: {endpoint.aether.io/ports: "8080 9090"}
  error: 'endpoint.aether.io/ports="8080 9090": "8080 9090": only the digits 0-9 are allowed; write "8080,9090"'
- annotations: {endpoint.aether.io/ports: "8080,\n9090,\n"}
  error: 'endpoint.aether.io/ports="8080,\n9090,\n": empty element; remove the extra comma'
- annotations: {endpoint.aether.io/ports: "8080\n9090\n"}
  error: 'endpoint.aether.io/ports="8080\n9090\n": "8080\n9090": only the digits 0-9 are allowed; write "8080,9090"'
- annotations: {endpoint.aether.io/ports: "8080,0"}
  error: 'endpoint.aether.io/ports="8080,0": "0": must not be 0 or start with 0; write 1-65535, as in "8080,9090=h2,5432=tcp"'
- annotations: {endpoint.aether.io/ports: "8080,65536"}
  error: 'endpoint.aether.io/ports="8080,65536": "65536": not in 1-65535; write 1-65535, as in "8080,9090=h2,5432=tcp"'
- annotations: {endpoint.aether.io/ports: "=h2"}
  error: 'endpoint.aether.io/ports="=h2": empty value; write 1-65535, as in "8080,9090=h2,5432=tcp"'
- annotations: {endpoint.aether.io/ports: "9090="}
  error: 'endpoint.aether.io/ports="9090=": port 9090: no protocol after "="; use http, h2 (grpc, http2), or tcp for any other'
- annotations: {endpoint.aether.io/ports: "9090=h9"}
  error: 'endpoint.aether.io/ports="9090=h9": port 9090: unknown protocol "h9"; use http, h2 (grpc, http2), or tcp for any other'
- annotations: {endpoint.aether.io/ports: "8080=https"}
  error: 'endpoint.aether.io/ports="8080=https": port 8080: the mesh passes https through as tcp; write "8080=tcp"'
- annotations: {endpoint.aether.io/ports: "8080, 443=TLS"}
  error: 'endpoint.aether.io/ports="8080, 443=TLS": port 443: the mesh passes tls through as tcp; write "8080,443=tcp"'
- annotations: {endpoint.aether.io/ports: "53=UDP"}
  error: 'endpoint.aether.io/ports="53=UDP": port 53: udp is not meshed; leave the port out of the list'
- annotations: {endpoint.aether.io/ports: "9090=h2=tcp"}
  error: 'endpoint.aether.io/ports="9090=h2=tcp": port 9090: unknown protocol "h2=tcp"; use http, h2 (grpc, http2), or tcp for any other'
- annotations: {endpoint.aether.io/ports: "53=udp"}
  error: 'endpoint.aether.io/ports="53=udp": port 53: udp is not meshed; leave the port out of the list'
- annotations: {endpoint.aether.io/ports: "9090=h2,9090=tcp"}
  error: 'endpoint.aether.io/ports="9090=h2,9090=tcp": port 9090 is both h2 and tcp; list the port once'
- annotations: {endpoint.aether.io/ports: "9090,9090=h2"}
  error: 'endpoint.aether.io/ports="9090,9090=h2": port 9090 is both http and h2; list the port once'
- annotations: {endpoint.aether.io/ports: "8080,15001"}
  error: 'endpoint.aether.io/ports="8080,15001": port 15001 belongs to the mesh; serve on another port'
- annotations: {endpoint.aether.io/ports: "15002=tcp"}
  error: 'endpoint.aether.io/ports="15002=tcp": port 15002 belongs to the mesh; serve on another port'
- annotations: {endpoint.aether.io/ports: "15008"}
  error: 'endpoint.aether.io/ports="15008": port 15008 belongs to the mesh; serve on another port'
- annotations: {endpoint.aether.io/ports: "15053"}
  error: 'endpoint.aether.io/ports="15053": port 15053 belongs to the mesh; serve on another port'
- annotations: {endpoint.aether.io/ports: "8080,80"}
  error: 'endpoint.aether.io/ports="8080,80": 80 must be the default HTTP port: clients drop ":80"; set endpoint.aether.io/port to 80, or drop it'
- annotations: {endpoint.aether.io/ports: "8080,80=h2"}
  error: 'endpoint.aether.io/ports="8080,80=h2": 80 must be the default HTTP port: clients drop ":80"; set endpoint.aether.io/port to 80, or drop it'
- annotations: {endpoint.aether.io/ports: "8080,none"}
  error: 'endpoint.aether.io/ports="8080,none": "none" is listed with ports; write "none" alone, or only ports'
- annotations: {endpoint.aether.io/ports: "NONE,x"}
  error: 'endpoint.aether.io/ports="NONE,x": "none" is listed with ports; write "none" alone, or only ports'

- annotations: {endpoint.aether.io/service: ""}
  error: 'endpoint.aether.io/service="": not a DNS label; use 1-63 characters: a-z, 0-9, inner "-"'
- annotations: {endpoint.aether.io/service: "payments.shop"}
  error: 'endpoint.aether.io/service="payments.shop": not a DNS label; use 1-63 characters: a-z, 0-9, inner "-"'
- annotations: {endpoint.aether.io/service: "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"}
  error: 'endpoint.aether.io/service="xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx...": not a DNS label; use 1-63 characters: a-z, 0-9, inner "-"'

- annotations: {endpoint.aether.io/weight: "0"}
  error: 'endpoint.aether.io/weight="0": not an integer in 1-65535; use a value such as 10'
- annotations: {endpoint.aether.io/weight: "65536"}
  error: 'endpoint.aether.io/weight="65536": not an integer in 1-65535; use a value such as 10'
- annotations: {endpoint.aether.io/weight: ""}
  error: 'endpoint.aether.io/weight="": not an integer in 1-65535; use a value such as 10'
- annotations: {endpoint.aether.io/weight: "1.5"}
  error: 'endpoint.aether.io/weight="1.5": not an integer in 1-65535; use a value such as 10'

- annotations: {metadata.endpoint.aether.io/Version: "v"}
  error: 'metadata.endpoint.aether.io/Version="v": the key is not a DNS label; name it "version"'
- annotations: {metadata.endpoint.aether.io/: "v"}
  error: 'metadata.endpoint.aether.io/="v": the key is not a DNS label; use 1-63 characters: a-z, 0-9, inner "-"'
- annotations: {metadata.endpoint.aether.io/a/b: "v"}
  error: 'metadata.endpoint.aether.io/a/b="v": the key is not a DNS label; use 1-63 characters: a-z, 0-9, inner "-"'
- annotations: {metadata.endpoint.aether.io/ip: "v"}
  error: 'metadata.endpoint.aether.io/ip="v": the key is reserved; use a name other than ip, pod, node, namespace'
- annotations: {metadata.endpoint.aether.io/pod: "v"}
  error: 'metadata.endpoint.aether.io/pod="v": the key is reserved; use a name other than ip, pod, node, namespace'
- annotations: {metadata.endpoint.aether.io/node: "v"}
  error: 'metadata.endpoint.aether.io/node="v": the key is reserved; use a name other than ip, pod, node, namespace'
- annotations: {metadata.endpoint.aether.io/namespace: "v"}
  error: 'metadata.endpoint.aether.io/namespace="v": the key is reserved; use a name other than ip, pod, node, namespace'
- annotations: {metadata.endpoint.aether.io/a: "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"}
  error: 'metadata.endpoint.aether.io/a="xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx...": value of 300 bytes; use at most 253 bytes'

- annotations: {config.aether.io/upstreams: ""}
  error: 'config.aether.io/upstreams="": empty value; remove the key, or add an entry'
- annotations: {config.aether.io/upstreams: "payments,"}
  error: 'config.aether.io/upstreams="payments,": empty element; remove the extra comma'
- annotations: {config.aether.io/upstreams: "payments:9090"}
  error: 'config.aether.io/upstreams="payments:9090": "payments:9090" is not a service name; write "payments"'
- annotations: {config.aether.io/upstreams: "payments.aether.internal"}
  error: 'config.aether.io/upstreams="payments.aether.internal": "payments.aether.i..." is not a service name; write "payments"'
- annotations: {config.aether.io/upstreams: "payments."}
  error: 'config.aether.io/upstreams="payments.": "payments." is not a service name; write "payments" or "payments.shop"'
- annotations: {config.aether.io/upstreams: "*"}
  error: 'config.aether.io/upstreams="*": "*" is not a service name; write "payments" or "payments.shop"'

- annotations: {config.aether.io/host-routing: ""}
  error: 'config.aether.io/host-routing="": neither "authority" nor "destination"; write "destination" for a reverse proxy that keeps the Host'
- annotations: {config.aether.io/host-routing: "true"}
  error: 'config.aether.io/host-routing="true": neither "authority" nor "destination"; write "destination" for a reverse proxy that keeps the Host'

- annotations: {capture.aether.io/exclude-outbound-ports: ""}
  error: 'capture.aether.io/exclude-outbound-ports="": empty value; remove the key, or add an entry'
- annotations: {capture.aether.io/exclude-outbound-ports: "25,0"}
  error: 'capture.aether.io/exclude-outbound-ports="25,0": "0": must not be 0 or start with 0; write 1-65535, as in "25,3306"'
- annotations: {capture.aether.io/exclude-outbound-ports: "25-30"}
  error: 'capture.aether.io/exclude-outbound-ports="25-30": "25-30" is a range; write "25,26,27,28,29,30"'
- annotations: {capture.aether.io/exclude-outbound-ports: "*"}
  error: 'capture.aether.io/exclude-outbound-ports="*": "*": only the digits 0-9 are allowed; write 1-65535, as in "25,3306"'

- annotations: {capture.aether.io/exclude-outbound-ip-ranges: ""}
  error: 'capture.aether.io/exclude-outbound-ip-ranges="": empty value; remove the key, or add an entry'
- annotations: {capture.aether.io/exclude-outbound-ip-ranges: "10.0.0.0/33"}
  error: 'capture.aether.io/exclude-outbound-ip-ranges="10.0.0.0/33": "10.0.0.0/33" is not a CIDR; write "10.0.0.0/8" or "fd00::/8"'
- annotations: {capture.aether.io/exclude-outbound-ip-ranges: "10.0.0.0/08"}
  error: 'capture.aether.io/exclude-outbound-ip-ranges="10.0.0.0/08": "10.0.0.0/08" is not a CIDR; write "10.0.0.0/8" or "fd00::/8"'
- annotations: {capture.aether.io/exclude-outbound-ip-ranges: "fd00::%eth0/8"}
  error: 'capture.aether.io/exclude-outbound-ip-ranges="fd00::%eth0/8": "fd00::%eth0/8" is not a CIDR; write "10.0.0.0/8" or "fd00::/8"'
- annotations: {capture.aether.io/exclude-outbound-ip-ranges: "::ffff:10.0.0.0/104"}
  error: 'capture.aether.io/exclude-outbound-ip-ranges="::ffff:10.0.0.0/104": "::ffff:10.0.0.0/104" is IPv4-mapped; write "10.0.0.0/8"'
- annotations: {capture.aether.io/exclude-outbound-ip-ranges: "*"}
  error: 'capture.aether.io/exclude-outbound-ip-ranges="*": "*" is not a CIDR; write "10.0.0.0/8" or "fd00::/8"'

- annotations: {capture.aether.io/redirect-all: "true"}
  error: 'capture.aether.io/redirect-all="true": not supported by this version; remove the key or set it to "false"'
- annotations: {capture.aether.io/redirect-all: "yes"}
  error: 'capture.aether.io/redirect-all="yes": only "false" is supported by this version; remove the key'
- annotations: {capture.aether.io/redirect-all: ""}
  error: 'capture.aether.io/redirect-all="": only "false" is supported by this version; remove the key'

- annotations: {inbound.aether.io/strict: "true"}
  ports: [8080=http]
  default: 8080
- annotations: {inbound.aether.io/allow: "9090=ns/shop/sa/checkout"}
  ports: [8080=http]
  default: 8080

- annotations: {endpoint.aether.io/port: "8080", endpoint.aether.io/ports: "none"}
  error: 'endpoint.aether.io/ports="none": contradicts endpoint.aether.io/port; remove one of the two keys'
