package kubectlplugin

import (
	"encoding/json"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// replayObject is an object of the Kubernetes API. Only pods have a node and an address.
type replayObject struct {
	namespace, name, node, address string
	labels                         labels.Set
	// owner is the ReplicaSet, and body is the JSON after the metadata.
	owner, body string
}

// Has implements fields.Fields.
func (o replayObject) Has(field string) bool { return o.Get(field) != "" }

// Get implements fields.Fields.
func (o replayObject) Get(field string) string {
	switch field {
	case "metadata.name":
		return o.name
	case "spec.nodeName":
		return o.node
	case "status.podIP":
		return o.address
	case "status.phase":
		return "Running"
	}
	return ""
}

func (o replayObject) encode() string {
	own, _ := json.Marshal(o.labels) // strings cannot fail
	owners, body := "", o.body
	if o.owner != "" {
		owners = `{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"` + o.owner + `","controller":true}`
	}
	if o.node != "" {
		body = fmt.Sprintf(body, o.node, o.address)
	}
	return fmt.Sprintf(`{"metadata":{"namespace":%q,"name":%q,"uid":%[2]q,"resourceVersion":"1","creationTimestamp":"2026-01-01T00:00:00Z",`+
		`"labels":%s,"ownerReferences":[%s],"managedFields":[%s]},%s}`, o.namespace, o.name, own, owners, replayManagedFields, body)
}

// repeatJSON returns a list without its brackets. The format gets the index.
func repeatJSON(count int, format string) string {
	items := make([]string, count)
	for i := range items {
		items[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(items, ",")
}

// These parts give a pod 6 kB, and a node 8 kB.
var (
	replayManagedFields = `{"manager":"kubelet","operation":"Update","fieldsType":"FieldsV1","fieldsV1":{` +
		repeatJSON(40, `"k:{\"name\":\"field-%d\"}":{".":{},"f:name":{},"f:value":{}}`) + `}}`
	replayConditions = repeatJSON(5, `{"type":"Condition%d","status":"True","lastProbeTime":null,"lastTransitionTime":"2026-01-01T00:00:00Z"}`)
	replayPodSpec    = `"containers":[{"name":"app","image":"registry.example/app:1.0.0","ports":[{"name":"http","containerPort":8080,"protocol":"TCP"}],` +
		`"resources":{"requests":{"cpu":"100m","memory":"128Mi"}},"env":[` + repeatJSON(16, `{"name":"SETTING_%d","value":"the value of a setting"}`) +
		`],"volumeMounts":[` + repeatJSON(4, `{"name":"volume-%d","readOnly":true,"mountPath":"/var/run/secrets/example/volume"}`) +
		`]}],"volumes":[` + repeatJSON(4, `{"name":"volume-%d","projected":{"sources":[{"serviceAccountToken":{"expirationSeconds":3607,"path":"token"}}],"defaultMode":420}}`) +
		`],"tolerations":[` + repeatJSON(2, `{"key":"node.kubernetes.io/condition-%d","operator":"Exists","effect":"NoExecute","tolerationSeconds":300}`) + `]`
	replayPod = `"spec":{"nodeName":%q,` + replayPodSpec + `},"status":{"phase":"Running","podIP":%[2]q,"podIPs":[{"ip":%[2]q}],"startTime":"2026-01-01T00:00:00Z",` +
		`"conditions":[` + replayConditions + `],"containerStatuses":[{"name":"app","ready":true,"state":{"running":{"startedAt":"2026-01-01T00:00:00Z"}},` +
		`"imageID":"registry.example/app@sha256:` + strings.Repeat("0", 64) + `","containerID":"containerd://` + strings.Repeat("0", 64) + `"}]}`
	replayNode = `"status":{"allocatable":{"cpu":"8","memory":"32Gi","pods":"110"},"conditions":[` + replayConditions + `],"images":[` +
		repeatJSON(28, `{"names":["registry.example/app-%d@sha256:`+strings.Repeat("0", 64)+`","registry.example/app:1.0.0"],"sizeBytes":100000000}`) + `]}`
)

// buildObjects returns the objects of the Kubernetes API, by resource.
func (m *replayMesh) buildObjects() map[string][]replayObject {
	all := map[string][]replayObject{}
	add := func(resource string, o replayObject) { all[resource] = append(all[resource], o) }
	for node := range m.nodes {
		add("nodes", replayObject{name: nameNode(node), labels: labels.Set{"kubernetes.io/os": "linux"}, body: replayNode})
		for _, name := range []string{"portolan-registrar", "portolan-dataplane"} {
			add("pods", replayObject{
				namespace: model.DefaultMeshNamespace, name: fmt.Sprint(name, "-", node), node: nameNode(node), address: fmt.Sprintf("172.16.%d.%d", node/256, node%256),
				labels: labels.Set{"app.kubernetes.io/name": name}, body: replayPod,
			})
		}
	}
	for w := range m.countWorkloads() {
		namespace, name, _ := strings.Cut(nameWorkload(w), "/")
		if last := len(all["namespaces"]) - 1; last < 0 || all["namespaces"][last].name != namespace {
			add("namespaces", replayObject{name: namespace, labels: labels.Set{"aether.io/services": "true"}, body: `"spec":{}`})
		}
		selector := `{"app.kubernetes.io/name":"` + name + `"}`
		add("deployments", replayObject{namespace: namespace, name: name, body: `"spec":{"selector":{"matchLabels":` + selector + `},"template":{"spec":{` + replayPodSpec + `}}}`})
		add("services", replayObject{namespace: namespace, name: name, body: `"spec":{"selector":` + selector + `,"ports":[{"name":"http","port":80,"targetPort":8080,"protocol":"TCP"}]}`})
		add("serviceaccounts", replayObject{namespace: namespace, name: name, body: `"secrets":[]`})
		for _, pod := range m.listReplicas(w) {
			add("pods", replayObject{
				namespace: namespace, name: strings.TrimPrefix(pod.Name, namespace+"/"), node: pod.Node, address: pod.Address, owner: name + "-" + replayRevision,
				labels: labels.Set{"app.kubernetes.io/name": name, "pod-template-hash": replayRevision}, body: replayPod,
			})
		}
	}
	return all
}
