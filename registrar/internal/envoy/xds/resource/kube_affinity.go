package resource

import (
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// replicasLabel starts the part of an SNI that lists results of model.NameReplicas instead of one pod.
	replicasLabel = "replicas"
	// affinityConnectionAge replaces maxConnectionAge for a Service with session affinity. kube-proxy sees only new
	// connections. An older connection would keep calling a pod that has left the Service, and let the affinity expire.
	affinityConnectionAge = time.Second
)

// KubeAffinity holds the parameters of a Service with sessionAffinity: ClientIP. Envoy dials its ClusterIP from the caller's
// pod, so kube-proxy selects the endpoint as it does without the mesh.
type KubeAffinity struct {
	// Replicas are the results of model.NameReplicas for the Service's pods. Other pods refuse the connection.
	Replicas []string
	// Plaintext is set if the calls cannot use mutual TLS. It must be set unless the node dials target ports.
	Plaintext bool
}

// listDialed returns the endpoints that Envoy gets.
func (p KubePort) listDialed(d Dialing) []KubeEndpoint {
	if p.Affinity == nil || len(p.Endpoints) == 0 {
		return p.Endpoints
	}
	// kube-proxy does not know port 15009, so a cluster that still dials it stays in plaintext until it is replaced.
	return []KubeEndpoint{{Target: p.At, Plaintext: p.Affinity.Plaintext || d == Dial15009, replicas: p.Affinity.Replicas}}
}

// formatReplicas returns the last part of an SNI that any of these replicas accept.
func formatReplicas(replicas []string) string {
	return replicasLabel + "." + strings.Join(replicas, ".")
}

// buildReplicasRegex matches the results of formatReplicas that include the pod.
func buildReplicasRegex(p Pod) string {
	const others = `(\.[0-9a-f]+)*`
	return replicasLabel + others + `\.` + model.NameReplicas(p.Name) + others
}
