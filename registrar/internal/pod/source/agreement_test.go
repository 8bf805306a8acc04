package source

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/lint"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/manifest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// validValues has a valid value for each key for which "5" is not one.
var validValues = map[string]string{
	annotation.KeyManaged: "true", annotation.KeyServices: "true", annotation.KeyStrict: "true", annotation.KeyRedirectAll: "false",
	annotation.KeyPort: "8080", annotation.KeyPorts: "8080", annotation.KeyService: "web", annotation.KeyUpstreams: "db",
	annotation.KeyExportTo: "east", annotation.KeyFailover: "east", annotation.KeyHTTPPorts: "web", annotation.KeyHostRouting: "authority",
	annotation.KeyLoadBalancing: "least-request", annotation.KeySlowStart: "30s", annotation.KeyExcludeRanges: "192.0.2.7",
	annotation.KeyRateLimit: "8080=50", annotation.KeyRateLimitPrefix: "8080=50", annotation.KeyFault: "8080 from=mesh abort=503 until=2099-01-01T00:00:00Z",
	annotation.KeyAllow: "8080=mesh", annotation.KeyDryRun: "8080=mesh", annotation.KeyAllowPrefix: "8080=mesh", annotation.KeyDryRunPrefix: "8080=mesh",
	annotation.KeyComponentAllowPrefix: "8080=mesh", annotation.KeyComponentDryRunPrefix: "8080=mesh", annotation.KeyComponentRateLimitPrefix: "8080=50",
}

// With any key in any place, either both lint and check report a mistake, or neither does. Their severities may differ.
// For a misspelled key, they name the same key.
func TestLintAndCheckAgree(t *testing.T) {
	t.Parallel()
	for _, row := range annotation.ListKeys() {
		key, valid := row.Key, cmp.Or(validValues[row.Key], "5")
		if strings.HasSuffix(key, "/") {
			key += "web"
		}
		if strings.HasPrefix(key, "component.") {
			key += "_api"
		}
		for place := range newShop().listPlaces() {
			// The check of faults needs Envoy.
			if row.Key != annotation.KeyFault || place != "pod annotation" {
				compareTools(t, key, valid, place)
			}
			// A Namespace's export-to concerns only pods with a mesh hostname.
			if row.Key != annotation.KeyExportTo || place != "Namespace annotation" {
				compareTools(t, key, "x.y", place)
			}
			misspelled := row.Key[:len(row.Key)-2] + key[len(row.Key)-1:]
			if key != row.Key {
				misspelled = key[:1] + key[2:]
			}
			compareTools(t, misspelled, valid, place)
		}
	}
	compareTools(t, "endpoint.aether.io/fail-over", "east", "Service annotation")
	compareTools(t, "endpoint.aether.io/colour", "red", "Service annotation")
}

func compareTools(t *testing.T, key, value, place string) {
	t.Helper()
	if strings.HasSuffix(place, "label") && len(content.IsLabelValue(value)) > 0 {
		return // Kubernetes rejects it
	}
	s := newShop()
	s.listPlaces()[place][key] = value
	ofLint, ofCheck := s.runLint(t), s.runCheck(t)
	meant := annotation.SuggestKey(key)
	if (ofLint == "") != (ofCheck == "") || meant != key && strings.Contains(ofLint, " "+meant) != strings.Contains(ofCheck, " "+meant) {
		t.Errorf("%s=%q as a %s:\nlint:  %s\ncheck: %s", key, value, place, ofLint, ofCheck)
	}
}

// shop is a small application in a Namespace that uses the mesh.
type shop struct {
	namespace  corev1.Namespace
	deployment appsv1.Deployment
	service    corev1.Service
}

func newShop() shop {
	newMetadata := func(namespace, name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{}, Annotations: map[string]string{}}
	}
	s := shop{
		namespace:  corev1.Namespace{TypeMeta: metav1.TypeMeta{Kind: "Namespace"}, ObjectMeta: newMetadata("", "shop")},
		deployment: appsv1.Deployment{TypeMeta: metav1.TypeMeta{Kind: "Deployment"}, ObjectMeta: newMetadata("shop", "web")},
		service:    corev1.Service{TypeMeta: metav1.TypeMeta{Kind: "Service"}, ObjectMeta: newMetadata("shop", "web")},
	}
	s.namespace.Labels[annotation.KeyServices] = "true"
	s.deployment.Spec.Template = corev1.PodTemplateSpec{ObjectMeta: newMetadata("", ""), Spec: corev1.PodSpec{
		ServiceAccountName: "web", Containers: []corev1.Container{{Name: "web", Ports: []corev1.ContainerPort{{ContainerPort: 8080}}}},
	}}
	s.deployment.Spec.Template.Labels = map[string]string{"app": "web", "app.kubernetes.io/name": "web", "app.kubernetes.io/component": "api"}
	s.service.Spec = corev1.ServiceSpec{
		ClusterIP: "192.0.2.9", ClusterIPs: []string{"192.0.2.9"}, Selector: map[string]string{"app": "web"},
		Ports: []corev1.ServicePort{{Name: "http", Protocol: corev1.ProtocolTCP, Port: 80, TargetPort: intstr.FromInt32(8080)}},
	}
	return s
}

func (s shop) listPlaces() map[string]map[string]string {
	return map[string]map[string]string{
		"pod annotation": s.deployment.Spec.Template.Annotations, "pod label": s.deployment.Spec.Template.Labels,
		"Namespace annotation": s.namespace.Annotations, "Namespace label": s.namespace.Labels,
		"Service annotation": s.service.Annotations, "Service label": s.service.Labels,
		"Deployment annotation": s.deployment.Annotations, "Deployment label": s.deployment.Labels,
	}
}

// runLint returns the findings of lint.
func (s shop) runLint(t *testing.T) (text string) {
	t.Helper()
	data, err := json.Marshal(map[string]any{"kind": "List", "items": []any{s.namespace, s.deployment, s.service}})
	if err != nil {
		t.Fatal(err)
	}
	var linter lint.Linter
	if err := linter.AddReader("shop.json", bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	return joinFindings(linter.Finish().Findings)
}

func joinFindings(findings []lint.Finding) string {
	var lines []string
	for _, f := range findings {
		lines = append(lines, f.Describe())
	}
	return strings.Join(lines, "\n")
}

// runCheck returns the findings of the checks that read keys: those of a node, and the plugin's check of templates.
func (s shop) runCheck(t *testing.T) string {
	t.Helper()
	results := slices.DeleteFunc(s.collectFacts(t).Check(), func(r check.Result) bool {
		return !slices.Contains([]string{"pods", "namespace rules", "Kubernetes Services", "protocols"}, r.Name)
	})
	var lines []string
	for _, line := range check.NewReport(results).Attention {
		if !line.IsNote {
			lines = append(lines, fmt.Sprint(line))
		}
	}
	workload := kubectl.Workload{Kind: "Deployment", Metadata: s.deployment.ObjectMeta, Template: s.deployment.Spec.Template.ObjectMeta}
	objects := []kubectl.Object{{Kind: "Namespace", Metadata: s.namespace.ObjectMeta}, {Kind: "Service", Metadata: s.service.ObjectMeta}}
	return strings.Join(lines, "\n") + joinFindings(slices.Concat(check.LintWorkload(workload), check.FindStrays(objects, []kubectl.Workload{workload})))
}

// collectFacts returns what a registrar knows once a pod of the Deployment has started on its node.
func (s shop) collectFacts(t *testing.T) check.NodeFacts {
	t.Helper()
	source := &Source{
		cfg: Config{Log: slog.New(slog.DiscardHandler)}, changed: make(chan struct{}),
		namespaceSettings: map[string]namespaceSettings{}, namespaceKeys: map[string]model.NamespaceKeys{}, serviceNamespaces: map[string]bool{},
	}
	trimmed, err := trimObject(&metav1.PartialObjectMetadata{ObjectMeta: *s.namespace.ObjectMeta.DeepCopy()})
	if err != nil {
		t.Fatal(err)
	}
	source.onNamespace(trimmed)
	template := s.deployment.Spec.Template.DeepCopy()
	p := corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec, Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	p.Namespace = "shop"
	p.Name = "web-1"
	p.UID = "0a1b2c3d-0000-4000-8000-000000000001"
	w, _ := source.applyNamespace(podOf(trimPod(&p)))
	w.Isolation = model.Isolation{}

	facts := check.NodeFacts{Now: time.Now()}
	if keys, ok := source.namespaceKeys["shop"]; ok {
		facts.Namespaces.Keys = map[string]map[string]string{"shop": keys.Access}
		facts.Namespaces.Misplaced = map[string]annotation.Errors{"shop": keys.Misplaced}
		if keys.HasHTTPPorts {
			facts.Protocols.HTTPPorts = map[string]string{"shop": keys.HTTPPorts}
		}
	}
	shownPod := status.OutsidePod{Namespace: p.Namespace, Pod: p.Name}
	for _, problem := range listPodProblems(w) {
		shownPod.Problems = append(shownPod.Problems, status.Problem{Reason: problem.Reason, Message: problem})
	}
	facts.Status.Outside = []status.OutsidePod{shownPod}
	shownService := status.KubeService{Service: "shop/web", Carried: true, Ports: []status.KubeServicePort{{Name: "http", Port: 80, Protocol: "http"}}}
	shownService.Invalid = setting.ReviewService(manifest.ConvertService(&s.service))
	facts.Status.KubeServices = []status.KubeService{shownService}
	return facts
}

func listPodProblems(w model.Workload) []model.Problem {
	rules := admission.Rules{TrustDomain: "mesh.test", PortMode: model.PortModeTarget}
	request := &cniv1.AddRequest{Addresses: []string{"192.0.2.1"}, CniArgs: map[string]string{cniv1.ArgNamespace: w.Namespace}}
	decision, err := rules.Decide(request, &w, time.Now())
	if err != nil {
		return admission.NotStarted(err)
	}
	if decision.Meshed {
		return append(rules.Edits(decision.Pod, w), decision.AccessProblems...)
	}
	_, problems := rules.Outside(w)
	return problems
}
