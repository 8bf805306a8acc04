package deploy_test

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// keyPolicy is an API server with the policies for misplaced keys. It is not safe for concurrent use.
type keyPolicy struct {
	client   dynamic.Interface
	warnings []string
}

func newKeyPolicy(server *apiservertest.Server) *keyPolicy {
	p, config := &keyPolicy{}, server.Admin()
	config.WarningHandler = p
	p.client = dynamic.NewForConfigOrDie(config)
	return p
}

func (p *keyPolicy) HandleWarningHeader(_ int, _, text string) { p.warnings = append(p.warnings, text) }

// apply applies an object named x in the namespace default, and returns what the policies say about it. own and
// template are the fields of its metadata and of its pod template's metadata.
func (p *keyPolicy) apply(t *testing.T, kind, own, template string, dryRun ...string) string {
	t.Helper()
	const containers = "containers: [{name: app, image: app}]"
	pod := func(fields string) string {
		return fmt.Sprintf("template: {metadata: {%s}, spec: {%s%s}}", template, containers, fields)
	}
	version, spec := kubeschema.GroupVersion{Version: "v1"}, map[string]string{"Pod": containers, "Service": "ports: [{port: 80}]"}[kind]
	switch kind {
	case "Deployment":
		version.Group, spec = "apps", "selector: {matchLabels: {app: x}}, "+pod("")
	case "CronJob":
		version.Group, spec = "batch", "schedule: '@daily', jobTemplate: {spec: {"+pod(", restartPolicy: Never")+"}}"
	}
	var object unstructured.Unstructured
	manifest := fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: x, %s}, spec: {%s}}", version, kind, own, spec)
	if err := yaml.Unmarshal([]byte(manifest), &object); err != nil {
		t.Fatalf("%s: %v", manifest, err)
	}
	if spec == "" {
		unstructured.RemoveNestedField(object.Object, "spec")
	}
	namespace := metav1.NamespaceDefault
	if kind == "Namespace" {
		namespace = ""
	}
	p.warnings = nil
	_, err := p.client.Resource(version.WithResource(strings.ToLower(kind)+"s")).Namespace(namespace).
		Apply(t.Context(), "x", &object, metav1.ApplyOptions{FieldManager: "test", DryRun: dryRun})
	switch {
	case err == nil && len(p.warnings) > 0:
		return "warning: " + p.warnings[0][strings.LastIndex(p.warnings[0], "': ")+len("': "):]
	case err == nil:
		return ""
	case !strings.Contains(err.Error(), "portolan-misplaced-keys") && !strings.Contains(err.Error(), "portolan-invalid-values"):
		t.Fatalf("%s: %v", manifest, err)
	}
	_, message, _ := strings.Cut(err.Error(), "denied request: ")
	return message
}

// createInvalidDeployment creates the Deployment that testKeyPolicy needs from before the policies.
func createInvalidDeployment(t *testing.T, server *apiservertest.Server) {
	t.Helper()
	newKeyPolicy(server).apply(t, "Deployment", "annotations: {endpoint.aether.io/ports: '80'}", "labels: {app: x}")
}

// The policies reject the same keys as the registrar, and those on a workload instead of its template. They accept keys
// that a tool has put everywhere, and do not get in the way of a workload that already has a mistake.
func (m installation) testKeyPolicy(t *testing.T) {
	t.Parallel()
	server := m.server
	p := newKeyPolicy(server)
	const app, ports, portsLabel = "labels: {app: x}", "annotations: {endpoint.aether.io/ports: '80'}", "labels: {app: x, endpoint.aether.io/ports: '80'}"
	const services, rule = "{aether.io/services: 'true'}", "annotations: {allow.inbound.aether.io/db: '*=none'}"
	const limit = "annotations: {rate-limit.endpoint.aether.io/db: '80=5'}"
	const unknown = "endpoint.aether.io/fail-over is an unknown key; "
	const owned = "ownerReferences: [{apiVersion: example.org/v1, kind: Owner, name: x, uid: x}]"
	kubectl(t, server, "kubectl create serviceaccount default")
	wait.Until(t, "the policies are in force", func() bool {
		return p.apply(t, "Pod", portsLabel, "", metav1.DryRunAll) != "" && p.apply(t, "Service", ports, "", metav1.DryRunAll) != ""
	})

	for _, tt := range []struct{ kind, own, template, want string }{
		{"Pod", portsLabel, "", "endpoint.aether.io/ports has no effect as a label; make it an annotation"},
		{"Pod", portsLabel + ", " + ports, "", ""},
		{"Pod", portsLabel + ", " + owned, "", ""},
		{"Pod", rule, "", "allow.inbound.aether.io/db has no effect on a pod; move it to the Namespace"},
		{"Namespace", "annotations: " + services, "", "warning: aether.io/managed and aether.io/services have no effect as annotations of a Namespace"},
		{"Namespace", rule, "", ""},
		{"Namespace", portsLabel + ", " + owned, "", "endpoint.aether.io/ports has no effect as a label"},
		{"Namespace", limit, "", ""},
		{"Pod", limit, "", "rate-limit.endpoint.aether.io/db has no effect on a pod; move it to the Namespace"},
		{"Pod", "annotations: {component.allow.aether.io/db_master: '80=mesh'}", "", "component.allow.aether.io/db_master has no effect on a pod; move it to the Namespace"},
		{"Deployment", limit, app, "rate-limit.endpoint.aether.io/db has no effect on a Deployment; move it to the Namespace"},
		{"Service", limit, "", "warning: rate-limit.endpoint.aether.io/db has no effect on a Service; set it on the Namespace"},
		{"Namespace", ports, "", "warning: endpoint.aether.io/ports has no effect on a Namespace; set it on the pod template"},
		{"Service", "annotations: {inbound.aether.io/allow: '*=none'}", "", "warning: inbound.aether.io/allow has no effect on a Service"},
		{"Service", app, "", ""},
		{"Service", "annotations: {endpoint.aether.io/eject-after: '5', endpoint.aether.io/slow-start: 1m, endpoint.aether.io/load-balancing: least-request}", "", ""},
		{"Service", "labels: {aether.io/services: 'false'}", "", ""},
		{"Service", "labels: {aether.io/services: 'true'}", "", "warning: aether.io/services has no effect on a Service, except as a label with the value false"},
		{"Service", "annotations: {aether.io/services: 'false'}", "", "warning: aether.io/services has no effect on a Service, except as a label"},
		{"Service", "labels: {endpoint.aether.io/eject-after: '5'}", "", "warning: endpoint.aether.io/eject-after has no effect as a label; make it an annotation"},
		{"Service", "annotations: {endpoint.aether.io/fail-over: mesh-a}", "", "warning: " + unknown + "write endpoint.aether.io/failover on the Service"},
		{"Deployment", "annotations: {endpoint.aether.io/fail-over: mesh-a}", app, unknown + "write endpoint.aether.io/failover on the Service"},
		{"Pod", "labels: {endpoint.aether.io/fail-over: mesh-a}", "", unknown + "write endpoint.aether.io/failover on the Service"},
		{"Pod", "labels: {endpoint.aether.io/failover: mesh-a}", "", "endpoint.aether.io/failover has no effect as a label; make it an annotation of the Service"},
		{"Service", "annotations: {config.aether.io/Load_Balancing: x}", "", "warning: config.aether.io/Load_Balancing is an unknown key; write endpoint.aether.io/load-balancing on the Service or"},
		{"Service", "annotations: {endpoint.aether.io/sticky: x}", "", "warning: endpoint.aether.io/sticky is an unknown key; check its spelling"},
		{"Namespace", "annotations: {ratelimit.endpoint.aether.io/db: x}", "", "warning: ratelimit.endpoint.aether.io/db is an unknown key; check its spelling"},
		{"Service", "annotations: {endpoint.aether.io/fault: x}", "", "warning: endpoint.aether.io/fault has no effect on a Service; remove it, and run `kubectl portolan fault`"},
		{"Deployment", "annotations: {endpoint.aether.io/fault: x}", app, "endpoint.aether.io/fault has no effect on a Deployment; remove it, and run `kubectl portolan fault`"},
		{"ServiceAccount", "annotations: {endpoint.aether.io/failover: mesh-a}", "", "warning: endpoint.aether.io/failover has no effect on a ServiceAccount; set it on the Service"},
		{"Service", "annotations: {endpoint.aether.io/failover: mesh-a}", "", ""},
		{"Namespace", "annotations: {endpoint.aether.io/failover: mesh-a}", "", "warning: endpoint.aether.io/failover has no effect on a Namespace; set it on the Service"},
		{"Deployment", "annotations: {endpoint.aether.io/failover: mesh-a}", app, "endpoint.aether.io/failover has no effect on a Deployment; move it to the Service"},
		{"Namespace", "annotations: {config.aether.io/http-ports: web}", "", ""},
		{"Service", "annotations: {config.aether.io/http-ports: web}", "", "warning: config.aether.io/http-ports has no effect on a Service; set it on the Namespace"},
		{"Deployment", ports + ", " + app, app, ""},
		{"Deployment", ports + ", labels: " + services, app, "aether.io/services has no effect on a Deployment; move it to the pod template"},
		{"Deployment", rule, app, "allow.inbound.aether.io/db has no effect on a Deployment; move it to the Namespace"},
		{"CronJob", owned, portsLabel, ""},
		{"Deployment", owned, portsLabel, "endpoint.aether.io/ports has no effect as a label"}, // it exists, so a user edits it
		{"Deployment", "", portsLabel, "endpoint.aether.io/ports has no effect as a label"},
		{"CronJob", ports, "", "endpoint.aether.io/ports has no effect on a CronJob"},
		{"CronJob", ports, ports, ""},
	} {
		if got := p.apply(t, tt.kind, tt.own, tt.template, metav1.DryRunAll); !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%s with {%s} and the template {%s}: got %q, want %q", tt.kind, tt.own, tt.template, got, tt.want)
		}
	}
	p.compareLabels(t)

	const everywhere = `{"metadata": {"labels": {"aether.io/services": "true"}}}`
	namespaces := p.client.Resource(kubeschema.GroupVersionResource{Version: "v1", Resource: "namespaces"})
	if _, err := namespaces.Patch(t.Context(), metav1.NamespaceDefault, types.MergePatchType, []byte(everywhere), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	wait.For(t, func() string { return p.apply(t, "CronJob", "labels: "+services, "", metav1.DryRunAll) })
	if p.apply(t, "CronJob", "labels: {aether.io/services: 'false'}", "", metav1.DryRunAll) == "" {
		t.Error("the Namespace's key excuses another value")
	}
	p.checkNamespaceUpdates(t)
}

// checkNamespaceUpdates checks that an update cannot add a label's key as an annotation, but can remove the label.
func (p *keyPolicy) checkNamespaceUpdates(t *testing.T) {
	t.Helper()
	const label, stray = "labels: {aether.io/services: 'true'}", "annotations: {aether.io/services: 'true'}"
	for i, step := range []struct{ own, want string }{
		{"", ""},
		{stray, "aether.io/services has no effect as an annotation of a Namespace; make it a label"},
		{label + ", " + stray, ""},
		{stray, ""},
	} {
		if got := p.apply(t, "Namespace", step.own, ""); got != step.want {
			t.Errorf("update %d of a Namespace, to {%s}: got %q, want %q", i, step.own, got, step.want)
		}
	}
}

// compareLabels checks that the policy rejects a key as a label exactly if the registrar reports it.
func (p *keyPolicy) compareLabels(t *testing.T) {
	t.Helper()
	keys := []string{"aether.io/team-of-this-pod", "example.org/ports"}
	for _, row := range annotation.ListKeys() {
		keys = append(keys, completeKey(row.Key))
	}
	for _, key := range keys {
		for _, kind := range []string{"Pod", "Namespace"} {
			want := annotation.FindMisplaced(map[string]string{key: "true"}, nil, kind == "Namespace")
			if got := p.apply(t, kind, "labels: {"+key+": 'true'}", "", metav1.DryRunAll); (got == "") != (len(want) == 0) {
				t.Errorf("the label %s of a %s: the policy says %q, and the registrar %q", key, kind, got, want)
			}
		}
	}
}

// completeKey appends a service's name to a prefix from the table of keys.
func completeKey(key string) string {
	if strings.HasPrefix(key, "component.") {
		return key + "db_master"
	}
	if strings.HasSuffix(key, "/") {
		return key + "db"
	}
	return key
}
