package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/client"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

// The namespaces and services whose settings never change.
const (
	bystanderNamespace, bystanderService = "bystander", "quiet"
	hostnameNamespace                    = "hostnames"
	jobNamespace                         = "jobs"
)

const (
	separator = "\n---\n"
	meshLabel = `aether.io/services: "true"`
	// guestIdentity and webIdentity are the callers as the annotations name them.
	guestIdentity = "ns/" + model.Front + "/sa/" + model.Guest
	webIdentity   = "ns/" + model.Front + "/sa/" + model.Web
)

// entries are the entries of a YAML map in flow style.
type entries []string

// add adds an entry unless its value is empty.
func (e *entries) add(key, value string) {
	if value != "" {
		*e = append(*e, fmt.Sprintf("%s: %q", key, value))
	}
}

func (e entries) String() string { return "{" + strings.Join(e, ", ") + "}" }

func renderNamespace(name string, labels, annotations entries) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Namespace, metadata: {name: %s, labels: %s, annotations: %s}}"+separator, name, labels, annotations)
}

func renderAccount(namespace, name string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: ServiceAccount, metadata: {name: %s, namespace: %s}}"+separator, name, namespace)
}

// renderChangingNamespace returns model.Front or model.Shop with its label, access rules and rate limits.
func renderChangingNamespace(name string, s model.State) string {
	var labels, annotations entries
	if s.Get(model.Label, name) == model.Default {
		labels = entries{meshLabel}
	}
	if name == model.Shop {
		for _, service := range []string{model.API, model.Canary} {
			annotations.add("allow.inbound.aether.io/"+service, map[model.Value]string{
				model.OnlyMesh: "*=mesh", model.OnlyWeb: "*=" + webIdentity, model.AdminForWeb: "8080=mesh; 8080 " + model.AdminPath + "=" + webIdentity,
			}[s.Get(model.Rule, service)])
			annotations.add("rate-limit.endpoint.aether.io/"+service, map[model.Value]string{
				model.Generous: "8080=1000; 8080 each=500", model.SlowGuest: "8080 " + guestIdentity + "=1",
			}[s.Get(model.Limit, service)])
		}
	}
	return renderNamespace(name, labels, annotations)
}

// renderCaller returns a pod from whose network namespace the test makes calls. The pod's name ends with its node's number.
func renderCaller(namespace, account string, node int) string {
	var annotations entries
	if namespace == hostnameNamespace {
		annotations.add("endpoint.aether.io/ports", "none")
	}
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %[2]s-%[3]d, namespace: %[1]s, labels: {app: %[2]s, role: caller}, annotations: %[4]s}
spec:
  serviceAccountName: %[2]s
  nodeName: node%[3]d
  containers:
  - {name: caller, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, "http:7000"]}
`+separator, namespace, account, node, annotations)
}

// serverContainers listens on all ports, even on those that the pod does not advertise, so that a misrouted call gets a response.
// docs/guides/port-rollout.md asks for the probe and the delay.
const serverContainers = `
      containers:
      - name: server
        image: portolan/podserver:lab
        command: [/usr/local/bin/podserver, serve, --name=$(POD), --ledger=` + ledgerPath + `, "http:8080", "h2:9090", "tcp:5432,reset"]
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        ports: [{containerPort: 8080}, {containerPort: 9090}, {containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
        lifecycle: {preStop: {sleep: {seconds: 3}}}
        resources: {requests: {cpu: 50m}}
        volumeMounts: [{name: ledger, mountPath: ` + ledgerPath + `}]
      volumes: [{name: ledger, hostPath: {path: ` + ledgerPath + `, type: FileOrCreate}}]
`

func countReplicas(value model.Value) int {
	return map[model.Value]int{model.Default: 2, model.One: 1, model.Zero: 0}[value]
}

func formatPorts(value model.Value) string {
	return map[model.Value]string{model.Default: "8080,9090=h2,5432=tcp", model.WithoutGRPC: "8080,5432=tcp", model.WithoutTCP: "8080,9090=h2"}[value]
}

// formatVersionLabels returns the labels that differ between the pod templates of a Deployment.
func formatVersionLabels(name string, s model.State) (revision, ports string) {
	return string(cmp.Or(s.Get(model.Revision, name), "0")), string(s.Get(model.Ports, name))
}

// renderDeployment returns a server whose two replicas run on different nodes, so that both measurements find the same pods.
func renderDeployment(namespace, name string, s model.State) string {
	var annotations entries
	if namespace == hostnameNamespace {
		annotations.add("endpoint.aether.io/ports", formatPorts(s.Get(model.Ports, name)))
	}
	gates := map[string]string{model.Shop: "{conditionType: " + isolatedGate + "}"}[namespace]
	revision, ports := formatVersionLabels(name, s)
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  replicas: %[3]d
  revisionHistoryLimit: 1
  selector: {matchLabels: {app: %[2]s}}
  strategy: {rollingUpdate: {maxSurge: 2, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: %[2]s, role: server, revision: %[4]q, ports: %[5]q}, annotations: %[6]s}
    spec:
      serviceAccountName: %[2]s
      readinessGates: [%[7]s]
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: %[2]s}}, matchLabelKeys: [pod-template-hash]}`+
		serverContainers+separator, namespace, name, countReplicas(s.Get(model.Replicas, name)), revision, ports, annotations, gates)
}

// renderService returns a Service whose ports differ from its target ports, as client.FindServicePort expects.
func renderService(namespace, name, app string, s model.State) string {
	var annotations entries
	annotations.add("endpoint.aether.io/load-balancing", map[model.Value]string{
		model.LeastRequest: "least-request", model.Sticky: "80=header:" + model.UserHeader,
	}[s.Get(model.Balancing, name)])
	annotations.add("endpoint.aether.io/slow-start", map[model.Value]string{model.Enabled: "10s"}[s.Get(model.SlowStart, name)])
	annotations.add("endpoint.aether.io/eject-after", map[model.Value]string{model.Enabled: "3"}[s.Get(model.Ejection, name)])
	return fmt.Sprintf(`
apiVersion: v1
kind: Service
metadata: {name: %[2]s, namespace: %[1]s, annotations: %[4]s}
spec:
  selector: {app: %[3]s}
  sessionAffinity: %[5]s
  ports: [{name: http, port: 80, targetPort: 8080}, {name: grpc, port: 90, targetPort: 9090}, {name: tcp, port: 54, targetPort: 5432}]
`+separator, namespace, name, app, annotations, map[model.Value]string{model.Default: "None", model.Enabled: "ClientIP"}[s.Get(model.Affinity, name)])
}

// renderRoute returns a route for the HTTP port of parent, which may send requests to canary.
func renderRoute(namespace, parent, canary string, value model.Value) string {
	toParent, toCanary := "{name: "+parent+", port: 80}", "{name: "+canary+", port: 80}"
	rules := map[model.Value]string{
		model.ToCanary:   "{backendRefs: [" + toCanary + "]}",
		model.Split:      "{backendRefs: [" + toParent + ", " + toCanary + "]}",
		model.ByHeader:   `{matches: [{headers: [{name: ` + model.CanaryHeader + `, value: "true"}]}], backendRefs: [` + toCanary + "]}, {backendRefs: [" + toParent + "]}",
		model.OnlyOrders: "{matches: [{path: {value: " + model.OrdersPath + "}}], backendRefs: [" + toParent + "]}",
	}[value]
	return fmt.Sprintf(`
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  parentRefs: [{group: "", kind: Service, name: %[2]s, port: 80}]
  rules: [%[3]s]
`+separator, namespace, parent, rules)
}

// renderHostnameRoute returns a route that sends the requests for a mesh hostname's HTTP port to that same port.
func renderHostnameRoute(namespace, name string) string {
	return fmt.Sprintf(`
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  parentRefs: [{group: endpoint.aether.io, kind: MeshService, name: %[2]s, port: 8080}]
  rules: [{backendRefs: [{group: endpoint.aether.io, kind: MeshService, name: %[2]s, port: 8080}]}]
`+separator, namespace, name)
}

func renderPolicy(namespace, app string, value model.Value) string {
	pods := "{}"
	if value == model.OnlyWeb {
		pods = "{matchLabels: {app: " + model.Web + "}}"
	}
	return fmt.Sprintf(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  podSelector: {matchLabels: {app: %[2]s}}
  ingress: [{from: [{namespaceSelector: {}, podSelector: %[3]s}]}]
`+separator, namespace, app, pods)
}

func renderJob(namespace, name string, node int, annotations entries) string {
	return fmt.Sprintf(`
apiVersion: batch/v1
kind: Job
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  backoffLimit: 0
  template:
    metadata: {labels: {app: %[2]s, role: server}, annotations: %[4]s}
    spec:
      serviceAccountName: %[2]s
      nodeName: node%[3]d
      restartPolicy: Never`+serverContainers+separator, namespace, name, node, annotations)
}

// renderNewcomer returns a server whose init container calls the Service that never changes. The pod's name ends with its node's number.
func renderNewcomer(app string, node int, annotations entries) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %[2]s-%[3]d, namespace: %[1]s, labels: {app: %[2]s, role: server}, annotations: %[4]s}
spec:
      serviceAccountName: %[2]s
      nodeName: node%[3]d
      initContainers:
      - {name: first-call, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, call, --duration=300ms, "tcp://%[5]s?rate=10"]}`+
		serverContainers+separator, jobNamespace, app, node, annotations,
		client.FormatAddress(model.Request{Target: listTargets(bystanderNamespace)[0], Port: model.TCPPort}))
}

// renderCallers returns a caller on each node.
func renderCallers(namespace, account string) string {
	return renderCaller(namespace, account, steadyNode) + renderCaller(namespace, account, disruptedNode)
}

// renderApplications returns everything that exists for the whole run, with default settings.
func renderApplications() string {
	var defaults model.State
	renderServer := func(namespace, name string) string {
		return renderAccount(namespace, name) + renderDeployment(namespace, name, defaults)
	}
	return strings.Join([]string{
		renderChangingNamespace(model.Front, defaults),
		renderAccount(model.Front, model.Web), renderCallers(model.Front, model.Web),
		renderAccount(model.Front, model.Guest), renderCaller(model.Front, model.Guest, steadyNode),

		renderChangingNamespace(model.Shop, defaults),
		renderServer(model.Shop, model.API), renderService(model.Shop, model.API, model.API, defaults),
		renderServer(model.Shop, model.Canary), renderService(model.Shop, model.Canary, model.Canary, defaults),

		renderNamespace(bystanderNamespace, entries{meshLabel}, nil),
		renderAccount(bystanderNamespace, "caller"), renderCallers(bystanderNamespace, "caller"),
		renderServer(bystanderNamespace, bystanderService), renderService(bystanderNamespace, bystanderService, bystanderService, defaults),

		renderNamespace(hostnameNamespace, nil, nil),
		renderAccount(hostnameNamespace, "caller"), renderCallers(hostnameNamespace, "caller"),
		renderServer(hostnameNamespace, model.Stock),

		renderNamespace(jobNamespace, entries{meshLabel}, nil),
		renderAccount(jobNamespace, "caller"), renderCallers(jobNamespace, "caller"),
	}, "")
}
