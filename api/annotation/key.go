package annotation

import (
	"slices"
	"strings"
)

// The keys of the annotations.
const (
	// KeyManaged joins the mesh ("true") or keeps the pod out whatever the other keys are
	// ("false").
	KeyManaged = "aether.io/managed"
	// KeyServices, as a label of a namespace or as a label or annotation of a pod, sends calls to Kubernetes
	// Services and to pod addresses through the mesh ("true"). It is independent of KeyManaged.
	KeyServices = "aether.io/services"
	// KeyPort is the default port.
	KeyPort = "endpoint.aether.io/port"
	// KeyPorts lists all ports served, each with an optional protocol, or is "none".
	KeyPorts = "endpoint.aether.io/ports"
	// KeyOnDemandPorts lists ports and ranges that calls to Services and pod addresses treat as open even while nothing
	// listens on them.
	KeyOnDemandPorts = "endpoint.aether.io/on-demand-ports"
	// KeyService is the service's name.
	KeyService = "endpoint.aether.io/service"
	// KeyWeight is the load-balancing weight.
	KeyWeight = "endpoint.aether.io/weight"
	// KeyLoadBalancing, on a pod or a Service, selects the Algorithm of each port.
	KeyLoadBalancing = "endpoint.aether.io/load-balancing"
	// KeySlowStart, on a pod or a Service, is how long after becoming Ready a pod gets its full share of each port's calls.
	KeySlowStart = "endpoint.aether.io/slow-start"
	// KeyEjectAfter, on a pod or a Service, is the number of consecutive failed requests after which a node stops calling a
	// pod on each port for a while.
	KeyEjectAfter = "endpoint.aether.io/eject-after"
	// KeyFailover, on a Service, names the other mesh that gets each port's calls while it has no ready pod. See Failover.
	KeyFailover = "endpoint.aether.io/failover"
	// KeyRateLimit limits the requests per second to a pod's ports. See RateLimit.
	KeyRateLimit = "endpoint.aether.io/rate-limit"
	// KeyRateLimitPrefix, followed by a service's name, is a namespace's KeyRateLimit for the pods of that service. It is not
	// under inbound.aether.io, where a key that an earlier release does not know keeps pods from starting.
	KeyRateLimitPrefix = "rate-limit.endpoint.aether.io/"
	// KeyFault delays or aborts requests to a pod's ports until a given time. See Fault.
	KeyFault = "endpoint.aether.io/fault"
	// KeyExportTo lists the other meshes that may call the service, by their local peer names, or is "none".
	// On a namespace, it applies to all pods of the namespace.
	KeyExportTo = "endpoint.aether.io/export-to"
	// KeyMetadataPrefix, followed by a DNS label, is one subset key of the endpoint.
	KeyMetadataPrefix = "metadata.endpoint.aether.io/"
	// KeyUpstreams lists the services that this pod calls.
	KeyUpstreams = "config.aether.io/upstreams"
	// KeyHostRouting selects how requests are routed. With "authority", the default, they go to the service in
	// their Host header. With "destination", they go to the service and port that the pod connected to.
	KeyHostRouting = "config.aether.io/host-routing"
	// KeyMaxConnections limits the pod's open connections to HTTP ports of the mesh and,
	// separately, its open connections to tcp ports.
	KeyMaxConnections = "config.aether.io/max-connections"
	// KeyHTTPPorts, on a namespace, lists the Kubernetes Services and Service ports that are HTTP although they declare
	// no protocol.
	KeyHTTPPorts = "config.aether.io/http-ports"
	// KeyExcludePorts lists destination ports that are never captured.
	KeyExcludePorts = "capture.aether.io/exclude-outbound-ports"
	// KeyExcludeRanges lists destination CIDRs that are never captured.
	KeyExcludeRanges = "capture.aether.io/exclude-outbound-ip-ranges"
	// KeyRedirectAll sends all outbound TCP through the mesh. Not in this version.
	KeyRedirectAll = "capture.aether.io/redirect-all"
	// KeyStrict, as an annotation or label of a pod or a namespace, makes every TCP port without an entry in a rule
	// refuse plaintext ("true").
	KeyStrict = "inbound.aether.io/strict"
	// KeyAllow, on a pod or a namespace, is a rule that lists who may call which port. See package access.
	KeyAllow = "inbound.aether.io/allow"
	// KeyDryRun takes the value that KeyAllow would have in the same place, and refuses nobody.
	KeyDryRun = "inbound.aether.io/dry-run"
	// KeyAllowPrefix, followed by a service's name, is a namespace's rule for the pods of that service.
	KeyAllowPrefix = "allow.inbound.aether.io/"
	// KeyDryRunPrefix is to KeyAllowPrefix as KeyDryRun is to KeyAllow.
	KeyDryRunPrefix = "dry-run.inbound.aether.io/"
)

// ownDomain is the domain of all our keys.
const ownDomain = "aether.io"

// ownKeys returns all keys of a pod except the subset keys and the lenientKeys.
func ownKeys() []string {
	return []string{
		KeyManaged, KeyServices, KeyPort, KeyPorts, KeyOnDemandPorts, KeyService, KeyWeight, KeyExportTo, KeyUpstreams, KeyHostRouting,
		KeyMaxConnections, KeyExcludePorts, KeyExcludeRanges, KeyRedirectAll, KeyStrict, KeyAllow, KeyDryRun,
	}
}

// lenientKeys returns the keys that Parse does not read, because an invalid entry must not keep a pod from starting.
func lenientKeys() []string { return append(balancingKeys(), KeyRateLimit, KeyFault) }

// isKnownKey reports whether key has a meaning on a pod.
func isKnownKey(key string) bool {
	return slices.Contains(ownKeys(), key) || slices.Contains(lenientKeys(), key) || strings.HasPrefix(key, KeyMetadataPrefix)
}

// maxEditDistance is the largest edit distance at which an unknown key counts as a typo of a known key.
const maxEditDistance = 2

// Meant returns the known key of which an unknown key is probably a typo, or "" if no key is similar.
func Meant(key string) string {
	best, least := "", maxEditDistance+1
	for _, k := range slices.Concat(ownKeys(), lenientKeys(), []string{KeyHTTPPorts, KeyFailover}) {
		if n := editDistance(strings.ToLower(key), k); n < least {
			best, least = k, n
		}
	}
	return best
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1) // distances between the current prefix of a and each prefix of b
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replaced := diagonal
			if a[i] != b[j] {
				replaced++
			}
			diagonal = row[j+1]
			row[j+1] = min(replaced, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

// Own reports whether key is under aether.io or one of its subdomains. A pod source needs to keep only these
// keys. The prefix may contain uppercase letters, which Kubernetes allows.
func Own(key string) bool {
	prefix, _, ok := strings.Cut(key, "/")
	prefix = strings.ToLower(prefix)
	return ok && (prefix == ownDomain || strings.HasSuffix(prefix, "."+ownDomain))
}

// findUnknownKeys returns our keys that have no meaning, sorted: spelling mistakes such as
// endpoint.aether.io/prots or endpoints.aether.io/port.
func findUnknownKeys(annotations map[string]string) []string {
	var keys []string
	for key := range annotations {
		if Own(key) && !isKnownKey(key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}
