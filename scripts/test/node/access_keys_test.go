package node

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// No ordinary change removes an access rule or another protection of a pod without a report. The subtests share a
// cluster, whose start takes longer than they do.
func TestProtectionIsNotLost(t *testing.T) {
	s := startAccessScene(t)
	for _, name := range []string{"renamed", "unused", "labeled", "firewalled"} {
		s.CreateNamespace(t, name, annotation.KeyServices)
	}
	t.Run("renamed pods", s.checkRenamedPods)
	t.Run("unused key", s.checkUnusedKey)
	t.Run("own packet rules", s.checkOwnPacketRules)
	t.Run("claimed ClusterIP", s.checkClaimedClusterIP)
	t.Run("keys as labels", s.checkKeysAsLabels)
	t.Run("port scan", s.checkPortScan)
}

// addPlain adds a Ready pod that serves the ports 8080 and 5432, after edit has changed its object.
func (s accessScene) addPlain(t *testing.T, namespace, name string, edit func(*corev1.Pod)) *node.Pod {
	t.Helper()
	spec := servingPod(name, "http:8080", "tcp:5432")
	spec.Namespace = namespace
	p := s.AddEditedPod(t, s.node, spec, edit)
	s.SetReady(t, p)
	return p
}

// listRawAttempts returns the connections of all three clients to port 5432 at a pod's addresses.
func (s accessScene) listRawAttempts(to *node.Pod) []attempt {
	call := func(from *node.Pod, denial outcome) []attempt {
		return attempt{from: from, protocol: port.TCP, port: 5432, denial: denial}.listAddresses(to)
	}
	return slices.Concat(call(s.a, closed), call(s.b, closed), call(s.outsider, reset))
}

// awaitProblem waits until the node's check has a problem with this text.
func (s accessScene) awaitProblem(t *testing.T, text string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if problems := nodetest.ListProblems(t, s.node); !strings.Contains(problems, text) {
			return fmt.Sprintf("check does not report %q:\n%s", text, problems)
		}
		return ""
	})
}

// checkRenamedPods checks that a service's key protects its new pods when they get a mesh hostname, and with it another
// name, or when Flagger has copied them.
func (s accessScene) checkRenamedPods(t *testing.T) {
	t.Helper()
	const namespace, key = "renamed", annotation.KeyAllowPrefix + "payments"
	s.AnnotateNamespace(t, namespace, map[string]string{key: "5432=" + onlyA, annotation.KeyAllow: "8080=none"})
	add := func(name, app string, annotations map[string]string) *node.Pod {
		p := s.addPlain(t, namespace, name, func(p *corev1.Pod) {
			p.Spec.ServiceAccountName, p.Labels, p.Annotations = "payments-sa", map[string]string{"app": app}, annotations
		})
		awaitOutcomes(t, s.listRawAttempts(p), func(a attempt) bool { return a.from == s.a })
		return p
	}
	add("before", "payments", nil)
	add("primary", "payments-primary", map[string]string{"flagger-id": "1"})
	named := add("with-ports", "payments", map[string]string{annotation.KeyPorts: "8080,5432=tcp"})
	// The suggested edit must not be a key for the new name, which would replace the rule. It also covers port 5432, which has
	// just refused the same caller.
	if verdict, works := explainCall(t, s.node, "shop/b", podAddress(named, 8080)); works || !strings.Contains(verdict, "'"+key+"=5432="+onlyA+" ns/shop/sa/b; 8080=ns/shop/sa/b'") {
		t.Errorf("explain: %q", verdict)
	}
	s.LabelNamespace(t, namespace, annotation.KeyManaged, "true")
	add("managed", "payments", nil)

	const report = "access -n " + namespace + " payments-sa"
	awaitRegistrarOutput(t, s.node, report, 0, "key: "+key+" applies, because ",
		`1\. payments-sa \(ServiceAccount\): no key\s+2\. payments \(app label\): its key applies, but `)

	// A key for the new name does replace the rule, so the pod gets an event.
	const accountKey = annotation.KeyAllowPrefix + "payments-sa"
	s.AnnotateNamespace(t, namespace, map[string]string{accountKey: "*=mesh"})
	s.awaitEvent(t, named, accountKey+" applies to it instead of "+key)
	awaitRegistrarOutput(t, s.node, report, 0, `1\. payments-sa \(ServiceAccount\): its key applies\s+2\. payments \(app label\): its key is ignored`)
	s.Kubectl(t, "annotate", "namespace", namespace, accountKey+"-")
}

// checkUnusedKey checks that a misspelled key has an event and a metric, until a pod matches it.
func (s accessScene) checkUnusedKey(t *testing.T) {
	t.Helper()
	const namespace, key, metric = "unused", annotation.KeyAllowPrefix + "ledger", "portolan_access_unused_key"
	const asInLabel = annotation.KeyAllowPrefix + "Ledger"
	s.AnnotateNamespace(t, namespace, map[string]string{asInLabel: "*=none"})
	s.awaitEventOf(t, namespace, namespace, asInLabel, "write "+key)
	nodetest.AwaitMetric(t, 1, metric, `key="`+asInLabel+`"`)
	s.addPlain(t, namespace, "similar", func(p *corev1.Pod) { p.Labels = map[string]string{"app": "ledgers"} })
	// The other key could belong to a workload that is scaled to zero, so it must not keep the metric above 0.
	s.Kubectl(t, "annotate", "namespace", namespace, asInLabel+"-", key+"=*=none", annotation.KeyAllowPrefix+"idle=*=none")
	s.awaitEventOf(t, namespace, namespace, key+" matches no pod", "write "+key+"s")
	nodetest.AwaitMetric(t, 1, metric, `destination_namespace="unused"`, `key="`+key+`"`)
	s.addPlain(t, namespace, "ledger", func(p *corev1.Pod) { p.Spec.ServiceAccountName, p.Labels = "ledger", map[string]string{"app": "books"} })
	wait.Until(t, "no key is unused", func() bool { return nodetest.SumMetric(t, metric) == 0 })

	// A pod that opts out escapes the rule, so check names its label, until the exception is confirmed.
	const cause = "it has aether.io/services=false: remove that key"
	escaped := s.addPlain(t, namespace, "escaped", func(p *corev1.Pod) { p.Labels = map[string]string{"app": "ledger", annotation.KeyServices: "false"} })
	s.awaitProblem(t, cause)
	s.PatchPod(t, escaped, `{"metadata": {"annotations": {"aether.io/managed": "false"}}}`)
	wait.Until(t, "check accepts the exception", func() bool { return !strings.Contains(nodetest.ListProblems(t, s.node), "unused/escaped") })
}

// ownPacketRules hide port 5432, and send the clients of port 8080 to a sidecar on port 4180.
const ownPacketRules = `table inet own {
	chain redirects { type nat hook prerouting priority dstnat; iif != lo tcp dport 8080 redirect to :4180; }
	chain firewall { type filter hook input priority filter; iif != lo tcp dport 5432 reject with tcp reset; }
}`

// checkOwnPacketRules checks that the namespace's label does not take calls past a pod's redirect and firewall, that an
// access rule holds for such a pod, and that the pod can opt in.
func (s accessScene) checkOwnPacketRules(t *testing.T) {
	t.Helper()
	const namespace = "firewalled"
	add := func(name string) *node.Pod {
		spec := servingPod(name, "http:8080", "http:4180", "tcp:5432")
		spec.Namespace = namespace
		p := s.AddEditedPod(t, s.node, spec, func(p *corev1.Pod) {
			admin := &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Add: []corev1.Capability{"NET_ADMIN"}}}
			p.Labels, p.Spec.InitContainers = map[string]string{"app": name}, []corev1.Container{{Name: "rules", Image: "none", SecurityContext: admin}}
		})
		inPod(t, p, "nft", ownPacketRules)
		s.SetReady(t, p)
		s.awaitEvent(t, p, `"rules" is privileged or has NET_ADMIN`, annotation.KeyServices+"=true")
		return p
	}
	wantSidecar := func(from, to *node.Pod) {
		if got, err := from.Curl(t.Context(), "http://"+podAddress(to, 8080)+"/"); err != nil || got.String() != "200 "+to.Spec.Name+":4180" {
			t.Errorf("%s reached %s (%v), want the sidecar", from.Spec.Name, got, err)
		}
		awaitRefused(t, from, podAddress(to, 5432))
	}
	wantSidecar(s.a, add("open"))

	s.AnnotateNamespace(t, namespace, map[string]string{annotation.KeyAllowPrefix + "guarded": fmt.Sprintf("8080=%s %s", onlyA, s.outsider.IP())})
	wait.Until(t, "check says why the namespace's rules miss the pod", func() bool {
		notes := fmt.Sprint(nodetest.QueryRegistrar[[]struct{ Notes []struct{ Text string } }](t, s.node, "check"))
		return regexp.MustCompile(`firewalled/open is not in the mesh[^}]*NET_ADMIN`).MatchString(notes)
	})
	guarded := add("guarded")
	s.awaitEvent(t, guarded, "all its callers use plaintext")
	wantSidecar(s.outsider, guarded)
	for _, from := range []*node.Pod{s.a, s.b} {
		awaitRefused(t, from, podAddress(guarded, 8080))
	}

	s.PatchPod(t, guarded, `{"metadata": {"labels": {"aether.io/services": "true"}}}`)
	call := func(from *node.Pod) attempt {
		return attempt{from: from, address: podAddress(guarded, 8080), protocol: port.HTTP, port: 8080, denial: closed}
	}
	// The mesh does not bypass the redirect, so even the allowed caller fails until the pod removes it.
	awaitOutcomes(t, []attempt{call(s.a), call(s.b)}, allowNone)
	inPod(t, guarded, "nft", "flush chain inet own redirects")
	awaitOutcomes(t, []attempt{call(s.a), call(s.b)}, func(a attempt) bool { return a.from == s.a })
}

// claimingEndpoint is the ServiceEndpoint of a pod on another node. The argument is its address.
const claimingEndpoint = `
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  name: claimant
  namespace: shop
  ownerReferences: [{apiVersion: v1, kind: Pod, name: claimant, uid: 11111111-2222-3333-4444-555555555555}]
spec: {uid: claimant-eth0, containerID: claimant, podName: claimant, podUID: 11111111-2222-3333-4444-555555555555, nodeName: worker,
  ip: %[1]s, addresses: [%[1]s], service: claimant, clusterName: claimant.shop.aether.internal, serviceAccount: shop, trustDomain: aether.internal,
  port: 8080, ports: "8080", health: Healthy, weight: 1, generation: 1, sinceUnixNanos: 1, metadata: {aether.io/services: "true"}}
`

// checkClaimedClusterIP checks that a ServiceEndpoint with the address of a Service is reported, and gets no calls.
func (s accessScene) checkClaimedClusterIP(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "web-1")
	web := s.addService(t, "web", server)
	file := filepath.Join(t.TempDir(), "endpoint.yaml")
	must(t, os.WriteFile(file, fmt.Appendf(nil, claimingEndpoint, web.Object.Spec.ClusterIP), 0o600))
	s.Kubectl(t, "--kubeconfig="+s.WriteKubeconfig(t, "portolan-registrar", "worker"), "create", "--validate=false", "-f", file)
	s.awaitProblem(t, "the ServiceEndpoint of pod shop/claimant on node worker claims "+web.Object.Spec.ClusterIP+", the ClusterIP of Service shop/web")
	awaitService(t, s.a, web, server)
	nodetest.AwaitMetric(t, 1, "portolan_claimed_cluster_ips")
}

// checkKeysAsLabels checks that strict works as a label, and that other keys are reported if the admission policy has
// not refused them.
func (s accessScene) checkKeysAsLabels(t *testing.T) {
	t.Helper()
	const namespace = "labeled"
	inMesh := func(a attempt) bool { return a.from != s.outsider }
	own := s.addPlain(t, namespace, "own", func(p *corev1.Pod) { p.Labels = map[string]string{annotation.KeyStrict: "true"} })
	awaitOutcomes(t, s.listRawAttempts(own), inMesh)
	// The policy exempts the pods of a controller.
	other := s.addPlain(t, namespace, "other", func(p *corev1.Pod) {
		p.Labels = map[string]string{annotation.KeyAllow: "none"}
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "other", UID: "other"}}
	})
	s.awaitEvent(t, other, annotation.KeyAllow, "no effect as a label")
	s.awaitProblem(t, `labeled/other: inbound.aether.io/allow="none": it has no effect as a label`)
	for _, value := range []string{"true", ""} {
		s.LabelNamespace(t, namespace, annotation.KeyStrict, value)
		awaitOutcomes(t, s.listRawAttempts(other), func(a attempt) bool { return inMesh(a) || value == "" })
	}

	annotate := []string{"annotate", "namespace", namespace, annotation.KeyManaged + "=true"}
	if _, err := s.TryKubectl(t, annotate...); err == nil || !strings.Contains(err.Error(), "make it a label") {
		t.Errorf("kubectl %q: %v", annotate, err)
	}
	s.Kubectl(t, "delete", "validatingadmissionpolicybinding", "portolan-misplaced-keys")
	wait.Until(t, "the policy is gone", func() bool { _, err := s.TryKubectl(t, annotate...); return err == nil })
	s.awaitEventOf(t, namespace, namespace, annotation.KeyManaged, "make it a label")
	s.awaitProblem(t, `labeled: aether.io/managed="true": it has no effect as an annotation of a namespace`)
}

// checkPortScan checks that `access` says which lists of refused callers a port scan has filled.
func (s accessScene) checkPortScan(t *testing.T) {
	t.Helper()
	// The limits in docs/reference/shares.md and docs/reference/traffic-metrics.md.
	const maxMeshRefusals, maxPlaintextRefusals = 256, 192
	target := s.addPlain(t, shop, "payments", func(p *corev1.Pod) {
		p.Spec.ServiceAccountName, p.Annotations = "payments", map[string]string{annotation.KeyAllow: "*=none"}
	})
	nodetest.AwaitCaptured(t, s.b, target)
	scan := func(from *node.Pod, ports uint16) {
		for number := range ports {
			callUntilClosed(t, from, podAddress(target, 1+number))
		}
	}
	scan(s.outsider, maxPlaintextRefusals+1)
	awaitAccessText(t, s.node, `list of refused plaintext clients is incomplete for shop/payments`)
	scan(s.b, maxMeshRefusals+2) // the mesh does not carry port 53
	awaitAccessText(t, s.node, `new refusals at shop/payments are listed without their port`)
}
