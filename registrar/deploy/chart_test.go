package deploy_test

import (
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// With corresponding values, the chart renders the same objects as the Kustomize base and each of its components.
func TestChartEqualsKustomize(t *testing.T) {
	t.Parallel()
	untested, err := filepath.Glob("components/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ components, settings, values, namespace string }{
		{components: "imported-image", values: "image: {pullPolicy: ''}"},
		{components: "crio", values: "platform: crio"},
		{settings: "outsideCalls=false, outsideHostLabel=true", values: "{outsideCalls: false, outsideHostLabel: true}"},
		{components: "gke admission-namespaces", values: "platform: gke\nadmissionScope: namespaces"},
		{components: "issuer", values: "signer: {issuerSecret: portolan-issuer, extraRootsConfigMap: portolan-extra-roots}"},
		{components: "k3s spire", values: "platform: k3s\nspire: {enabled: true}"},
		{components: "microk8s no-metrics", values: "platform: microk8s\nmetricsAddress: off"},
		{components: "pod-monitor monitoring", values: "monitoring: {podMonitor: {enabled: true}, alerts: {enabled: true}, dashboards: {enabled: true}}"},
		{
			components: "openshift federation federation-loadbalancer", namespace: "mesh",
			settings: `"ingress=a.example:1,b.example:2", "sessionNames=c.example,d.example", "bypassNamespaces=kube-system,mesh"`,
			values: "platform: openshift\n" +
				"federation: {enabled: true, loadBalancer: {enabled: true}, ingress: [a.example:1, b.example:2], sessionNames: [c.example, d.example]}",
		},
		{
			components: "folders",
			settings: `cniConfDir=/a/net.d, cniBinDir=/a/bin, criSocket=/a/run/cri.sock, criSocketDir=/a, runtimeNetnsDir=/a/netns, meshDomain=a.example,
				"flatNamespaces=a,b", vipRange=10.0.0.0/16, "vipRange6=fd00::/64", "bypassNamespaces=a,portolan-system", svidLifetime=1h,
				logLevel=warn, accessLog=off, servicesPort=15009, "metricsAddress=127.0.0.1:15073", "dnsUpstream=10.1.0.1,10.1.0.2"`,
			values: `{cniConfDir: /a/net.d, cniBinDir: /a/bin, criSocket: /a/run/cri.sock, criSocketDir: /a, runtimeNetnsDir: /a/netns, meshDomain: a.example,
				flatNamespaces: [a, b], vipRange: 10.0.0.0/16, vipRange6: "fd00::/64", bypassNamespaces: [a], svidLifetime: 1h,
				logLevel: warn, accessLog: off, services: {port: 15009}, metricsAddress: "127.0.0.1:15073", dnsUpstream: [10.1.0.1, 10.1.0.2]}`,
		},
	} {
		components := strings.Fields(tt.components)
		untested = slices.DeleteFunc(untested, func(dir string) bool { return slices.Contains(components, filepath.Base(dir)) })
		t.Run(tt.components, func(t *testing.T) {
			t.Parallel()
			in := cmp.Or(tt.namespace, namespace)
			dir := writeOverlay(t, components...)
			addSettings(t, dir, strings.ReplaceAll(tt.settings, "\t", " "))
			addText(t, dir, "namespace: "+in+"\nimages: [{name: portolan/registrar, newName: docker.io/portolan/registrar, newTag: latest},\n"+
				"  {name: envoyproxy/envoy, newName: docker.io/envoyproxy/envoy}]\n")
			want := parseObjects(t, renderManifests(t, dir))
			delete(want, "Namespace/"+in)
			unstructured.RemoveNestedField(want["ConfigMap/portolan"].Object, "data", "imagePullPolicy")
			for name, o := range want {
				if strings.HasPrefix(name, "ValidatingAdmissionPolicy") {
					o.SetNamespace("") // Kustomize does not know that these kinds have none
				}
			}
			got := parseObjects(t, renderChart(t, []string{"image: {pullPolicy: IfNotPresent}", tt.values}, "--no-hooks", "--kube-version=1.35.0", "--namespace="+in))
			for _, o := range got {
				removeAnnotation(o, "checksum/settings", "spec", "template", "metadata")
				removeAnnotation(o, "helm.sh/resource-policy", "metadata")
				removeAnnotation(o, "argocd.argoproj.io/sync-options", "metadata")
			}
			if d := gocmp.Diff(want, got); d != "" {
				t.Errorf("(-kustomize +chart):\n%s", d)
			}
		})
	}
	if len(untested) > 0 {
		t.Errorf("no case has the components %s", untested)
	}
}

// allComponents are values with which the chart renders nearly all of its objects.
const allComponents = `
federation: {enabled: true, loadBalancer: {enabled: true}}
monitoring: {podMonitor: {enabled: true}, alerts: {enabled: true}, dashboards: {enabled: true}}`

// Each value that no component corresponds to reaches the objects that it is for, and no others. A setting replaces the
// pods that depend on it.
func TestChartValues(t *testing.T) {
	t.Parallel()
	const (
		registrar, dataplane = "DaemonSet/portolan-registrar ", "DaemonSet/portolan-dataplane "
		signer, controller   = "Deployment/portolan-signer ", "Deployment/portolan-controller "
		federation, hook     = "Deployment/portolan-federation ", "Job/portolan-pre-delete "
		pods, settings       = registrar + dataplane + signer + controller + federation + hook, "ConfigMap/portolan "
	)
	digest := "sha256:" + strings.Repeat("a", 64)
	type valueCase struct{ values, changed, contain string }
	cases := []valueCase{
		{"image: {repository: a.example:5000/b, tag: v1}", pods, `"image":"a.example:5000/b:v1","imagePullPolicy":"IfNotPresent"`},
		{"image: {repository: portolan/registrar}", pods, `"image":"portolan/registrar:latest","imagePullPolicy":"Never"`},
		{"image: {digest: '" + digest + "'}", pods, `/registrar@` + digest + `","imagePullPolicy":"IfNotPresent"`},
		{"imagePullSecrets: [a, '1']", pods, `"imagePullSecrets":[{"name":"a"},{"name":"1"}]`},
		{`podAnnotations: {a: "b: {{ c }}\n\""}`, pods, `"a":"b: {{ c }}\n\""`},
		{"podLabels: {a: 'true', app.kubernetes.io/part-of: b}", pods, `"labels":{"a":"true",`},
		{"envoy: {image: {repository: a/b, tag: v2}}", dataplane, `"image":"a/b:v2"`},
		{"envoy: {image: {digest: '" + digest + "'}}", dataplane, `/envoy@` + digest},
		{"envoy: {maxHeap: 2Gi}", dataplane, `"--output=/etc/envoy-portolan/envoy.yaml","--max-heap=2Gi"`},
		{"envoy: {maxFiles: 3000000}", dataplane, `"--output=/etc/envoy-portolan/envoy.yaml","--max-files=3000000"`},
		{"envoy: {drainTimeSeconds: 120}", dataplane, `"--drain-time-s","120",`},
		{"dataplane: {idleTime: 1m30s}", dataplane, `,"--idle-time=1m30s"]`},
		{"envoy: {logLevel: debug}", dataplane, `"--log-level","debug"]`},
		{"registrar: {resources: {limits: {memory: 128Mi}}}", registrar, `"requests":{"cpu":"100m"}`},
		{"dataplane: {maxSurge: 10%}", dataplane, `"maxSurge":"10%"`},
		{"dataplane: {terminationGracePeriodSeconds: 2000000}", dataplane, `"terminationGracePeriodSeconds":2000000`},
		{"dataplane: {terminationGracePeriodSeconds: 2000000}", dataplane, `"--limit=2000000s"`},
		{"registrar: {maxUnavailable: 5}", registrar, `"maxUnavailable":5`},
		{"federation: {loadBalancer: {annotations: {a: b}}}", "Service/portolan-ingress Service/portolan-federation", `"annotations":{"a":"b"}`},
		{"monitoring: {podMonitor: {labels: {a: b}}}", "PodMonitor/portolan", `"labels":{"a":"b",`},
		{"monitoring: {alerts: {labels: {a: b}}}", "PrometheusRule/portolan", `"labels":{"a":"b",`},
		{"monitoring: {dashboards: {namespace: a}}", "ConfigMap/portolan-dashboards", `"namespace":"a"`},
		{"allowDisruptiveChange: true", registrar + signer + federation, `,"--allow-disruptive-change"]`},
		{"telemetry: {endpoint: 'http://a:4318', logs: off}", registrar, `"--telemetry-endpoint=http://a:4318","--telemetry-logs=off","--telemetry-spans=false"`},
		{"telemetry: {endpoint: 'http://[::1]/a', logs: all, spans: true}", registrar, `=http://[::1]/a","--telemetry-logs=all","--telemetry-spans=true"`},
		{"telemetry: {endpoint: 'https://a', caConfigMap: b}", registrar, `"configMap":{"name":"b","optional":true}`},
		{"logLevel: debug", settings + pods, ""},
		{"accessLog: all", settings + registrar + dataplane + signer + federation + hook, ""},
		{"meshDomain: b.example", settings + registrar + signer + federation + hook, ""},
		{"services: {port: target}", settings + registrar + signer + federation + hook, ""},
		{"outsideCalls: false", settings + registrar, ""},
		{"outsideHostLabel: true", settings + registrar, ""},
		{"{outsideCalls: null, outsideHostLabel: null}", "", ""},
		{"flatNamespaces: []", settings + registrar + signer + federation + hook, ""},
	}
	for key, workload := range map[string]string{
		"registrar": registrar, "envoy": dataplane, "dns": dataplane, "signer": signer, "controller": controller, "federation": federation,
	} {
		cases = append(cases,
			valueCase{key + ": {extraArgs: ['--a=b: c']}", workload, `,"--a=b: c"]`},
			valueCase{key + ": {resources: {requests: {memory: 7Gi}}}", workload, `m","memory":"7Gi"}`})
	}
	for key, workloads := range map[string]string{"signer": signer + hook, "controller": controller, "federation": federation} {
		cases = append(cases,
			valueCase{key + ": {replicas: 3}", strings.Fields(workloads)[0], `"replicas":3`},
			valueCase{key + ": {nodeSelector: {a: ''}}", workloads, `"nodeSelector":{"a":"","kubernetes.io/os":"linux"}`},
			valueCase{key + ": {tolerations: [{key: a}]}", workloads, `"tolerationSeconds":10},{"key":"a"}]`})
	}
	stock := parseObjects(t, renderChart(t, []string{allComponents}))
	for _, tt := range cases {
		var changed []string
		for name, o := range parseObjects(t, renderChart(t, []string{allComponents, tt.values})) {
			if text := formatJSON(t, o); text != formatJSON(t, stock[name]) {
				changed = append(changed, name)
				if !strings.Contains(text, tt.contain) {
					t.Errorf("%s: %s lacks %s:\n%s", tt.values, name, tt.contain, text)
				}
			}
		}
		if d := gocmp.Diff(slices.Sorted(strings.FieldsSeq(tt.changed)), slices.Sorted(slices.Values(changed))); d != "" {
			t.Errorf("%s: changed objects (-want +got):\n%s", tt.values, d)
		}
	}
}

// A port or a directory is also changed wherever the pods refer to it.
func TestChartDerivedFields(t *testing.T) {
	t.Parallel()
	for values, want := range map[string][]string{
		"{metricsAddress: ':9100', federation: {enabled: true}}": {`"prometheus.io/port":"9100"`, `"containerPort":9100`, "=portolan-nodes:9100"},
		"spire: {enabled: true, adminSocket: /a/b.sock}":         {"--spire-admin-socket=/a/b.sock", `"mountPath":"/a"`, `"path":"/a"`},
		"{platform: k3s, criSocket: /a/b.sock}":                  {`"criSocketDir":"/a"`, `"mountPath":"/a"`, `"cniBinDir":"/var/lib/rancher/k3s/data/cni"`},
	} {
		var all strings.Builder
		for o := range maps.Values(parseObjects(t, renderChart(t, []string{values}))) {
			all.WriteString(formatJSON(t, o))
		}
		for _, text := range want {
			if !strings.Contains(all.String(), text) {
				t.Errorf("%s: no object has %s", values, text)
			}
		}
	}
}

// The error for a wrong value names that value.
func TestChartRefusesValues(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"meshDomian: a.example":                                 "meshDomian",
		"meshDomain: A_b":                                       "A_b",
		"svidLifetime: 24h1s":                                   "24h1s: use at most 24h",
		"vipRange: 256.0.0.0/8":                                 "256.0.0.0/8",
		"metricsAddress: ':65536'":                              ":65536: use a port",
		"outsideCalls: 'false'":                                 "/outsideCalls",
		"services: {port: both}":                                "services.port is both: set it to target or 15009",
		"platform: k3":                                          "'k3s'",
		"flatNamespaces: a,b":                                   "want array",
		"image: {repository: 'a.example/b:v1'}":                 "a.example/b:v1",
		"image: {tag: 1.10}":                                    "want string",
		"cniBinDir: opt/cni":                                    "opt/cni",
		"metricsAddress: '15073'":                               "/metricsAddress",
		"dataplane: {idleTime: '30'}":                           "/dataplane/idleTime",
		"envoy: {drainTimeSeconds: 30s}":                        "/envoy/drainTimeSeconds",
		"telemetry: {logs: failures}":                           "set telemetry.endpoint",
		"telemetry: {endpoint: 'a:4318'}":                       "/telemetry/endpoint",
		"telemetry: {endpoint: 'https://a'}":                    "set telemetry.caConfigMap",
		"telemetry: {endpoint: 'http://a/v1/logs'}":             "remove /v1/logs",
		"telemetry: {endpoint: 'http://a.aether.internal:1'}":   "cannot call a mesh hostname",
		"signer: {replicas: 0}":                                 "/signer/replicas",
		"federation: {ingress: [a.example]}":                    "a.example",
		"federation: {loadBalancer: {enabled: true}}":           "federation.enabled is false",
		"{federation: {enabled: true}, spire: {enabled: true}}": "disable one of them",
	} {
		if out, err := runTemplate(t, []string{values}); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got %v, want an error with %s:\n%.1000s", values, err, want, out)
		}
	}
}

// A value without content, such as "podLabels:", is null. It clears the value, or the schema refuses it.
func TestChartNullValues(t *testing.T) {
	t.Parallel()
	optional := listValues(t, readText(t, "chart/values.yaml"), "")
	// The components stay enabled, so that their templates run.
	optional = slices.DeleteFunc(optional, func(name string) bool { return strings.HasSuffix(name, ".enabled") })
	// One command for all values, repeated without those that the schema names.
	for range 5 {
		out, err := runTemplate(t, []string{allComponents}, "--set="+strings.Join(optional, "=null,")+"=null")
		if err == nil {
			if strings.Contains(out, "<nil>") || strings.Contains(out, "<no value>") || !slices.Contains(optional, "podLabels") {
				t.Errorf("with %s set to null:\n%s", optional, out)
			}
			return
		}
		missing := regexp.MustCompile(`at '([^']*)': missing propert(?:y|ies) (.*)`).FindAllStringSubmatch(out, -1)
		if missing == nil {
			t.Fatalf("with %s set to null:\n%s", optional, out)
		}
		for _, match := range missing {
			for key := range strings.SplitSeq(match[2], ", ") {
				name := strings.ReplaceAll(match[1]+"/"+strings.Trim(key, "'"), "/", ".")[1:]
				optional = slices.DeleteFunc(optional, func(s string) bool { return s == name })
			}
		}
	}
	t.Error("the schema keeps refusing values")
}

// listValues returns the names of the values in a YAML mapping that are not themselves mappings with content.
func listValues(t *testing.T, text, prefix string) []string {
	t.Helper()
	var mapping map[string]json.RawMessage
	if err := yaml.Unmarshal([]byte(text), &mapping); err != nil {
		t.Fatal(err)
	}
	var names []string
	for key, value := range mapping {
		if strings.HasPrefix(string(value), `{"`) && key != "resources" {
			names = append(names, listValues(t, string(value), prefix+key+".")...)
		} else {
			names = append(names, prefix+key)
		}
	}
	return names
}

// Each values file in the docs is valid, and changes the objects.
func TestValuesOfPages(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob(repo.Path("docs/*/*.md"))
	if err != nil {
		t.Fatal(err)
	}
	stock, found := renderChart(t, nil), 0
	for _, file := range pages {
		for _, values := range page.FindBlocks(readText(t, file), "yaml", "# values.yaml\n") {
			if found++; renderChart(t, []string{values}) == stock {
				t.Errorf("%s: these values change nothing:\n%s", filepath.Base(file), values)
			}
		}
	}
	if found == 0 {
		t.Error("no page has values")
	}
}

// newHelmEnv returns an environment in which Helm uses only this kubeconfig, and none of the user's files.
func newHelmEnv(t *testing.T, kubeconfig string) []string {
	t.Helper()
	if _, err := os.Stat(repo.Path("bin/helm")); err != nil {
		t.Fatalf("%v: run make test-kubernetes, which builds it", err)
	}
	return []string{"PATH=" + repo.Path("bin") + ":" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "KUBECONFIG=" + kubeconfig, fewerCollections}
}

// runTemplate runs helm template with a file for each of values.
func runTemplate(t *testing.T, values []string, flags ...string) (string, error) {
	t.Helper()
	args := append([]string{"template", "portolan", "chart", "--namespace=" + namespace}, flags...)
	for _, text := range values {
		file := filepath.Join(t.TempDir(), "values.yaml")
		if err := os.WriteFile(file, []byte(strings.ReplaceAll(text, "\t", " ")), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--values="+file)
	}
	cmd := exec.CommandContext(t.Context(), repo.Path("bin/helm"), args...)
	cmd.Env = newHelmEnv(t, os.DevNull)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func renderChart(t *testing.T, values []string, flags ...string) string {
	t.Helper()
	out, err := runTemplate(t, values, flags...)
	if err != nil {
		t.Fatalf("%q: %v\n%s", values, err, out)
	}
	return out
}

// parseObjects returns the objects in a YAML stream by kind/name.
func parseObjects(t *testing.T, text string) map[string]*unstructured.Unstructured {
	t.Helper()
	objects := map[string]*unstructured.Unstructured{}
	for document := range strings.SplitSeq(text, "\n---\n") {
		o := &unstructured.Unstructured{}
		if err := yaml.UnmarshalStrict([]byte(document), &o.Object); err != nil {
			t.Fatalf("%v in\n%s", err, document)
		}
		if o.Object != nil {
			objects[o.GetKind()+"/"+o.GetName()] = o
		}
	}
	return objects
}

func formatJSON(t *testing.T, o *unstructured.Unstructured) string {
	t.Helper()
	text, err := o.MarshalJSON()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// removeAnnotation removes an annotation from the metadata at path, and the annotations if no other is left.
func removeAnnotation(o *unstructured.Unstructured, key string, path ...string) {
	path = append(path, "annotations")
	unstructured.RemoveNestedField(o.Object, append(path, key)...)
	if rest, _, _ := unstructured.NestedMap(o.Object, path...); len(rest) == 0 {
		unstructured.RemoveNestedField(o.Object, path...)
	}
}
