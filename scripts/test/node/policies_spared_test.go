package node

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// policyOn is a NetworkPolicy with a name, a namespace and a direction, which denies all to the pods with a label.
const policyOn = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: %s, namespace: %s}
spec: {policyTypes: [%s], podSelector: {matchLabels: {role: %s}}}
`

// checkPolicyChanges checks that the clusters of web stay, with their ejections, while ops keeps editing an egress policy and
// shop's own policies select other pods. The connections that these policies do block are replaced.
func (s balancingScene) checkPolicyChanges(t *testing.T) {
	s.CreateNamespace(t, ops, annotation.KeyManaged, annotation.KeyServices)
	open := map[string]string{annotation.KeyAllow: "*=anyone"}
	job := s.addNamed(t, ops, servingPod("job"))
	store := s.expose(t, s.addNamed(t, ops, guardedPod("store", open)), job)
	vault := s.expose(t, s.addNamed(t, shop, guardedPod("vault", open)), job)
	s.Kubectl(t, "label", "pod", "-n", ops, "job", "role=job")
	s.Kubectl(t, "label", "pod", "-n", shop, "vault", "role=vault")
	nodetest.AwaitCaptured(t, job, store.Pod, vault.Pod)
	hold := func(call httpCall, want string) *heldStream {
		send := call.open(t)
		send.await(t, want)
		return holdStream(t, call.address, func() error {
			if got := send(); got != want {
				return fmt.Errorf("request: %s", got)
			}
			return nil
		})
	}
	egress := hold(httpCall{from: job, address: store.service.Address(8081)}, "store:8080")
	ingress := []*heldStream{
		hold(httpCall{from: s.byService.from, address: vault.service.Address(8081)}, "vault:8080"),
		hold(callHostname(t, s.byService.from, "vault", 8080), "vault:8080"),
	}
	blockConnections(t, store.Pod, "", "reject with tcp reset")
	blockConnections(t, vault.Pod, "", "reject with tcp reset")
	s.ejectReplica(t)
	wantAlive(t, append(ingress, egress)...)
	before := listEjectingClusters(t, s.node)

	s.Apply(t, fmt.Sprintf(policyOn, "unused", shop, "Ingress", "none"))
	for i := range 10 {
		s.Apply(t, fmt.Sprintf(policyOn, "edited", ops, "Egress", []string{"none", "job"}[i%2]))
	}
	awaitClosed(t, egress)
	wantAlive(t, ingress...)
	s.Apply(t, fmt.Sprintf(policyOn, "vault", shop, "Ingress", "vault"))
	awaitClosed(t, ingress...)

	if diff := cmp.Diff(before, listEjectingClusters(t, s.node)); diff != "" || len(before) != 2 {
		t.Errorf("want the two clusters of web unchanged, but had %v:\n%s", before, diff)
	}
	if got := nodetest.SumMetric(t, "portolan_ejected_pods", `destination_service="web"`); got != 2 {
		t.Errorf("%v of the two clusters still eject web-0", got)
	}
}

// ejectReplica makes the clusters of both the Service and the mesh hostname eject web-0.
func (s balancingScene) ejectReplica(t *testing.T) {
	t.Helper()
	s.isBroken.Store(true)
	s.annotatePods(t, map[string]string{annotation.KeyEjectAfter: "5"})
	for port, call := range map[string]httpCall{`port="80"`: s.byService, `port="8080"`: s.byHostname} {
		send := call.open(t)
		wait.Within(t, readyTimeout, func() string {
			if send.count(100); nodetest.SumMetric(t, "portolan_ejected_pods", `destination_service="web"`, port) != 1 {
				return "no pod is ejected for " + port
			}
			return ""
		})
	}
}

// listEjectingClusters returns when Envoy last replaced each cluster with eject-after.
func listEjectingClusters(t *testing.T, n *node.Node) map[string]string {
	t.Helper()
	text, err := n.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_active_clusters")
	must(t, err)
	var dump struct {
		Configs []struct {
			Cluster struct {
				Name     string
				StatName string `json:"alt_stat_name"`
			}
			Updated string `json:"last_updated"`
		}
	}
	must(t, json.Unmarshal([]byte(text), &dump))
	updated := map[string]string{}
	for _, c := range dump.Configs {
		if strings.HasPrefix(c.Cluster.StatName, "ejecting|") {
			updated[c.Cluster.Name] = c.Updated
		}
	}
	return updated
}
