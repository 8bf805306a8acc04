package deploy_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// valueNamespace is the namespace of the tests of the policy for values.
	valueNamespace = "values"
	// foldedLimit is what YAML makes of a comment and an entry below ">-".
	foldedLimit = "# one per second 8080=1"
	validFault  = "8080 from=mesh abort=503 until=2099-01-01T00:00:00Z"
)

// valuePolicy is an API server that enforces the policy for values.
type valuePolicy struct{ client dynamic.Interface }

// newObject returns an object whose own metadata, or whose pod template's metadata, has one key. A Service has the TCP
// ports 80→8080, 81→8081, 82→8081 and 83→admin, and the UDP port 53.
func newObject(t *testing.T, kind, section, key, value string) *unstructured.Unstructured {
	t.Helper()
	const pod = "{containers: [{name: app, image: app}], restartPolicy: %s}"
	job := "{template: {spec: " + fmt.Sprintf(pod, "Never") + "}}"
	manifest := "apiVersion: apps/v1, spec: {selector: {matchLabels: {app: x}}, template: {metadata: {labels: {app: x}}, spec: " + fmt.Sprintf(pod, "Always") + "}}"
	path := []string{"spec", "template"}
	switch kind {
	case "Namespace":
		manifest, path = "apiVersion: v1", nil
	case "Pod":
		manifest, path = "apiVersion: v1, spec: "+fmt.Sprintf(pod, "Always"), nil
	case "Service":
		manifest, path = "apiVersion: v1, spec: {clusterIP: None, ports: [{name: a, port: 80, targetPort: 8080}, {name: b, port: 81, targetPort: 8081}, "+
			"{name: c, port: 82, targetPort: 8081}, {name: d, port: 83, targetPort: admin}, {name: e, port: 53, protocol: UDP}]}", nil
	case "Job":
		manifest = "apiVersion: batch/v1, spec: " + job
	case "CronJob":
		manifest, path = "apiVersion: batch/v1, spec: {schedule: '@daily', jobTemplate: {spec: "+job+"}}", []string{"spec", "jobTemplate", "spec", "template"}
	}
	object := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte("{kind: "+kind+", metadata: {name: new}, "+manifest+"}"), object); err != nil {
		t.Fatal(err)
	}
	if err := unstructured.SetNestedField(object.Object, value, append(path, "metadata", section, key)...); err != nil {
		t.Fatal(err)
	}
	return object
}

func (p valuePolicy) findResource(object *unstructured.Unstructured) dynamic.ResourceInterface {
	return p.findResourceIn(valueNamespace, object)
}

func (p valuePolicy) findResourceIn(namespace string, object *unstructured.Unstructured) dynamic.ResourceInterface {
	resource, _ := meta.UnsafeGuessKindToResource(object.GroupVersionKind())
	if object.GetKind() == "Namespace" {
		return p.client.Resource(resource)
	}
	return p.client.Resource(resource).Namespace(namespace)
}

// create creates an object as a dry run, and returns the policy's message.
func (p valuePolicy) create(t *testing.T, object *unstructured.Unstructured) string {
	t.Helper()
	_, err := p.findResource(object).Create(t.Context(), object, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return extractDenial(t, err)
}

func extractDenial(t *testing.T, err error) string {
	t.Helper()
	if err == nil {
		return ""
	}
	_, message, ok := strings.Cut(err.Error(), "'portolan-invalid-values' denied request: ")
	if !ok || strings.HasPrefix(message, "failed expression") {
		t.Fatal(err)
	}
	return message
}

// listOldObjects returns objects with invalid values, which exist before the policy does.
func listOldObjects(t *testing.T) []*unstructured.Unstructured {
	t.Helper()
	objects := []*unstructured.Unstructured{
		newObject(t, "Namespace", "labels", annotation.KeyServices, "enabled"),
		newObject(t, "Pod", "annotations", annotation.KeyRateLimit, "10/s"),
		newObject(t, "Deployment", "annotations", annotation.KeyRateLimit, "10/s"),
		newObject(t, "Service", "annotations", annotation.KeyEjectAfter, "8080=5"),
		newObject(t, "StatefulSet", "annotations", annotation.KeyRateLimit, foldedLimit),
	}
	for _, o := range objects {
		o.SetName("old")
		o.SetFinalizers([]string{"example.org/test"})
	}
	return objects
}

func createInvalidValues(t *testing.T, server *apiservertest.Server) {
	t.Helper()
	kubectl(t, server, "kubectl create namespace "+valueNamespace)
	kubectl(t, server, "kubectl -n "+valueNamespace+" create serviceaccount default")
	p := valuePolicy{dynamic.NewForConfigOrDie(server.Admin())}
	for _, o := range listOldObjects(t) {
		if _, err := p.findResource(o).Create(t.Context(), o, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// The policy rejects the invalid values that a request adds, and no value that the parsers accept.
func (m installation) testValuePolicy(t *testing.T) {
	t.Parallel()
	p := valuePolicy{dynamic.NewForConfigOrDie(m.server.Admin())}
	wait.Until(t, "the policy is in force", func() bool {
		return p.create(t, newObject(t, "Pod", "labels", annotation.KeyServices, "enabled")) != ""
	})
	t.Run("places", p.testPlaces)
	t.Run("messages", p.testMessages)
	t.Run("comments", p.testComments)
	t.Run("owners", func(t *testing.T) { p.checkOwners(t, m.server) })
	t.Run("no value", func(t *testing.T) { checkKeysWithoutValue(t, m.server) })
	t.Run("same verdicts", p.testSameVerdicts)
	t.Run("plain lists", p.testPlainLists)
	t.Run("random edits", p.testRandomEdits)
	t.Run("corrected command", func(t *testing.T) { p.checkCorrectedCommand(t, m.server) })
	t.Run("existing objects", p.testExistingObjects)
	t.Run("many keys", p.testManyKeys)
}

// No policy loops over more than 2,000 keys, because the API server's time grows with their square.
func (p valuePolicy) testManyKeys(t *testing.T) {
	for _, tt := range []struct{ policy, kind, section, key, path string }{
		{"portolan-invalid-values", "Pod", "labels", annotation.KeyServices, ""},
		{"portolan-invalid-values", "Deployment", "annotations", annotation.KeyRateLimit, "spec template"},
		{"portolan-misplaced-keys", "CronJob", "labels", annotation.KeyRateLimit, "spec jobTemplate spec template"},
		{"portolan-access-rules", "Namespace", "annotations", annotation.KeyAllow, ""},
	} {
		object := newObject(t, tt.kind, tt.section, tt.key, "wrong")
		path := append(strings.Fields(tt.path), "metadata", tt.section)
		keys, _, _ := unstructured.NestedStringMap(object.Object, path...)
		create := func(count int) error {
			for len(keys) < count {
				keys[fmt.Sprint("k", len(keys))] = ""
			}
			if err := unstructured.SetNestedStringMap(object.Object, keys, path...); err != nil {
				t.Fatal(err)
			}
			_, err := p.findResource(object).Create(t.Context(), object, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			return err
		}
		wait.Until(t, tt.policy+" is in force", func() bool { return create(0) != nil })
		if err := create(2000); !strings.Contains(fmt.Sprint(err), tt.policy) {
			t.Errorf("%s with 2,000 %s: got %v, want a denial by %s", tt.kind, tt.section, err, tt.policy)
		}
		if err := create(2001); err != nil {
			t.Errorf("%s with 2,001 %s: %v", tt.kind, tt.section, err)
		}
	}
}

// Each switch and each list is checked in every place where the table of keys says that the mesh reads it.
func (p valuePolicy) testPlaces(t *testing.T) {
	workloads := []string{"Pod", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"}
	for _, row := range annotation.ListKeys() {
		key := completeKey(row.Key)
		valid := "True"
		if values, ok := sampleValues[key]; ok {
			valid = values.valid[0]
		} else if !annotation.IsLabelKey(key) {
			continue
		}
		check := func(at annotation.Place, section string, kinds ...string) {
			for _, kind := range kinds {
				if row.Places&at == 0 || key == annotation.KeyStrict && at == annotation.NamespaceAnnotation { // see testAccessPolicy
					continue
				}
				if got := p.create(t, newObject(t, kind, section, key, "en.abled")); !strings.HasPrefix(got, key+`="en.abled": `) {
					t.Errorf("an invalid %s in the %s of a %s: got %q", key, section, kind, got)
				}
				if got := p.create(t, newObject(t, kind, section, key, valid)); got != "" {
					t.Errorf("a valid %s in the %s of a %s: got %q", key, section, kind, got)
				}
			}
		}
		check(annotation.PodAnnotation, "annotations", workloads...)
		check(annotation.PodLabel, "labels", workloads...)
		check(annotation.NamespaceAnnotation, "annotations", "Namespace")
		check(annotation.NamespaceLabel, "labels", "Namespace")
		check(annotation.ServiceAnnotation, "annotations", "Service")
	}
}

// Every list is rejected with a "#", in every place where the mesh reads it. Other values can have one.
func (p valuePolicy) testComments(t *testing.T) {
	for _, row := range annotation.ListKeys() {
		key := completeKey(row.Key)
		for kind, at := range map[string]annotation.Place{
			"Pod": annotation.PodAnnotation, "CronJob": annotation.PodAnnotation, "Namespace": annotation.NamespaceAnnotation, "Service": annotation.ServiceAnnotation,
		} {
			if !row.IsList() || row.Places&at == 0 {
				continue
			}
			object := newObject(t, kind, "annotations", key, foldedLimit)
			_, err := p.findResource(object).Create(t.Context(), object, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			want := key + `="` + foldedLimit + `": contains "#"`
			if kind == "Namespace" && annotation.IsAccessKey(key) {
				want = "portolan-access-rules"
			}
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s on a %s: got %v, want %s", key, kind, err, want)
			}
		}
	}
	if got := p.create(t, newObject(t, "Pod", "annotations", annotation.KeyMetadataPrefix+"build", "#12")); got != "" {
		t.Errorf("a subset value with #: %s", got)
	}
}

// An owner exempts only what a controller writes, and never a Namespace.
func (p valuePolicy) checkOwners(t *testing.T, server *apiservertest.Server) {
	t.Helper()
	owners := []metav1.OwnerReference{{APIVersion: "example.org/v1", Kind: "Tenant", Name: "a", UID: "a"}}
	controller := valuePolicy{dynamic.NewForConfigOrDie(server.User(rest.ImpersonationConfig{
		UserName: "system:serviceaccount:tenants:operator", Groups: []string{"system:masters"},
	}))}
	for _, tt := range []struct{ kind, section, key string }{
		{"Namespace", "labels", annotation.KeyServices},
		{"Namespace", "annotations", annotation.KeyRateLimitPrefix + "db"},
		{"Service", "annotations", annotation.KeyEjectAfter},
	} {
		object := newObject(t, tt.kind, tt.section, tt.key, "enabled")
		object.SetOwnerReferences(owners)
		if got := controller.create(t, object); (got != "") != (tt.kind == "Namespace") {
			t.Errorf("a controller creates a %s with an invalid %s: got %q", tt.kind, tt.key, got)
		}
		object = newObject(t, tt.kind, tt.section, "team", "a")
		object.SetName("owned-" + tt.section)
		object.SetOwnerReferences(owners)
		if _, err := p.findResource(object).Create(t.Context(), object, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		if got := p.patch(t, object, tt.section, tt.key, "enabled"); !strings.HasPrefix(got, tt.key+`="enabled": `) {
			t.Errorf("a user adds an invalid %s to a %s with an owner: got %q", tt.key, tt.kind, got)
		}
		if got := controller.patch(t, object, tt.section, tt.key, "on"); (got != "") != (tt.kind == "Namespace") {
			t.Errorf("a controller adds an invalid %s to its %s: got %q", tt.key, tt.kind, got)
		}
	}
}

// checkKeysWithoutValue checks that client-side apply cannot drop a rule or a list of exports, when it creates or changes an object.
func checkKeysWithoutValue(t *testing.T, server *apiservertest.Server) {
	t.Helper()
	u := connectHelmUser(t, server, valueNamespace)
	const deployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: applied}, spec: {selector: {matchLabels: {app: x}},
  template: {metadata: {labels: {app: x}, annotations: {%s}}, spec: {containers: [{name: app, image: app}]}}}}`
	apply := func(annotations string) string {
		return "kubectl apply --validate=false -f - <<< '---\n" + fmt.Sprintf(deployment, annotations) + "'"
	}
	u.wantError(t, apply(annotation.KeyAllow+": "), annotation.KeyAllow+" has no value")
	u.run(t, apply(annotation.KeyExportTo+": none, example.org/other: "))
	u.wantError(t, apply(annotation.KeyExportTo+": "), annotation.KeyExportTo+" has no value")
}

// A rejection names the key, the mistake and the fix.
func (p valuePolicy) testMessages(t *testing.T) {
	const missing = ": the Service has no TCP port "
	for _, tt := range []struct{ kind, section, key, value, want string }{
		{"Namespace", "labels", annotation.KeyServices, "enabled", `="enabled": neither "true" nor "false"; write "true" to join the mesh`},
		{"Namespace", "labels", annotation.KeyStrict, "on", `="on": neither "true" nor "false"; write "true" to refuse plaintext`},
		{"Service", "labels", annotation.KeyServices, "no", `="no": neither "true" nor "false"; write "false" to keep the Service out`},
		{"Pod", "annotations", annotation.KeyRateLimit, "10/s", `="10/s": "10/s" is invalid; write it like "8080=500;`},
		{"Pod", "annotations", annotation.KeyRateLimit, "80=5\n80=6", `="80=5\n80=6": "80=6" repeats a port; write one entry`},
		{"Pod", "annotations", annotation.KeyFault, " ", ": empty value; remove the key"},
		{"Pod", "annotations", annotation.KeyFault, "8080 abort=503", `="8080 abort=503": "8080 abort=503" is invalid; run ` + "`kubectl portolan fault`"},
		{"Service", "annotations", annotation.KeyFailover, "8080=east; off", missing + `8080; write its port, not its targetPort: "80=east,off"`},
		{"Service", "annotations", annotation.KeyEjectAfter, "8081=5", missing + `8081; write its port, not its targetPort: "81=5,82=5"`},
		{"Service", "annotations", annotation.KeyEjectAfter, "81=3, 8081=5", missing + `8081; write its port, not its targetPort: "81=3,82=5"`},
		{"Service", "annotations", annotation.KeyEjectAfter, "80=3, 8080=5", missing + "8080; write each port once, and only these: 80, 81, 82, 83"},
		{"Service", "annotations", annotation.KeySlowStart, "53=5s", missing + "53; write each port once, and only these: 80, 81, 82, 83"},
	} {
		if got := p.create(t, newObject(t, tt.kind, tt.section, tt.key, tt.value)); !strings.HasPrefix(got, tt.key+tt.want) {
			t.Errorf("%s=%q on a %s: got %q, want %q", tt.key, tt.value, tt.kind, got, tt.want)
		}
	}
}

// sampleValues has values at the edges of each list's grammar, and mistakes that people make.
var sampleValues = map[string]struct{ valid, invalid []string }{
	annotation.KeyRateLimitPrefix + "db":                 {valid: []string{"8080=5; 8080 each=1"}, invalid: []string{"10/s"}},
	annotation.KeyComponentRateLimitPrefix + "db_master": {valid: []string{"8080=5"}, invalid: []string{"10/s"}},
	annotation.KeyRateLimit: {
		valid: []string{
			"8080=500; 8080 each=50 dry-run,\n\n8080 ns/shop/sa/a.b = 1000000 \n80 spiffe://b.example/ns/A_b=05;",
			"8080 EACH=1 DRY-RUN\r\n8080 each\n=\n\n2", "80 spiffe://b/a=1; 80 spiffe://b/A=1", "65535 NS/a/SA/b=1",
		},
		invalid: []string{
			"10/s", "100", "8080=10/s", "8080=1,000", "8080=1k", "8080=0", "8080=1000001", "8080=1.5", "8080=2, dry-run", "8080=2 dryrun", "8080:10", "http=5",
			"*=5", "8080 web=5", "8080 ns/shop/sa/*=5", "8080=5; 8080=6", "'8080=5'", "8080=5 9090=5", "8080=5#x", "9,100=5", "", ";",
		},
	},
	annotation.KeyFault: {
		valid: []string{
			validFault + "; 81 FROM = ns/shop/sa/* Delay=1M30.5S percent=020 until=2099-01-01t1:02:03.5+01:00 \n82 from=spiffe://b/* delay=+5m abort=0400 until=2099-01-01T00:00:00z",
			"80 from=ns/a/sa/b delay=1000\u00b5s percent=100 until=1999-01-01T00:00:00-08:00",
		},
		invalid: []string{
			"8080 from=mesh abort=503", "8080 abort=503 until=2099-01-01T00:00:00Z", "8080 from=mesh until=2099-01-01T00:00:00Z", "8080 from=mesh abort=503 until=10m",
			validFault + " delay=2", validFault + " delay=6m", validFault + " delay=0s", validFault + " percent=20%", validFault + ", percent=20", validFault + " rate=1",
			validFault + ";" + validFault, strings.Replace(validFault, "503", "200", 1), strings.Replace(validFault, "mesh", "web", 1),
		},
	},
	annotation.KeyLoadBalancing: {
		valid: []string{
			"80=Header: X-User; 81 = cookie:Ro$ute:8H,\n\n82=header::path\n83=COOKIE:a'b:0, Least-Request",
			"*=round-robin", "cookie:5s", "header:99999h", "header:tea", "cookie:te:9600h", "cookie:'a':1h", "header\n:x", "header: :authority",
		},
		invalid: []string{
			"least_request", "LEAST_CONN", "sticky", "header", "header:", "header:'x-user'", "header=x-user", "header:x user", "header:a:1h", "cookie:a:30d",
			"cookie:'a'", "cookie:a:9601h", "cookie:a:", "header:Connection", "header:x-envoy-a", "8080=header:x-user", "http=round-robin", "round-robin,least-request",
		},
	},
	annotation.KeySlowStart: {
		valid:   []string{"80=1s; 81 = 1H,\n82=.5m \n83=OFF, 1m30.s", "+5s", "1000ms"},
		invalid: []string{"30", "0", "0s", "999ms", "2h", "30 s", "1min", "true", "80=1,5m", "8080=30s"},
	},
	annotation.KeyEjectAfter: {
		valid:   []string{"80=1; 81 = 1000,\n82=Off \n83=5,3", "*=999", "5, 80=3", "5,80=3"},
		invalid: []string{"0", "1001", "05", "1,500", "9,100=5", "5xx", "often", "80=5 81=5", "8080=5", "80=5,80=6"},
	},
	annotation.KeyFailover: {
		valid:   []string{"80=Mesh-A; 81 = b/web-1,\n82=off \nmesh-c;", "0"},
		invalid: []string{"mesh_a", "mesh-a/shop/web", "mesh-a.example", "mesh-a,mesh-b", "mesh-a mesh-b", "[mesh-a]", "8080=mesh-a", "mesh-"},
	},
}

// judge returns what the policy and the parser say about a value.
func (p valuePolicy) judge(t *testing.T, key, value string) (denial string, invalid annotation.Errors) {
	t.Helper()
	ports := []uint16{80, 81, 82, 83}
	kind := "Service"
	switch key {
	case annotation.KeyFailover:
		_, invalid = annotation.ParseFailover(value, func(number uint16) bool { return slices.Contains(ports, number) })
	case annotation.KeyLoadBalancing, annotation.KeySlowStart, annotation.KeyEjectAfter:
		_, invalid = annotation.ParseServiceBalancing(annotations{key: value}, ports)
	case annotation.KeyFault:
		kind = "Pod"
		_, invalid = annotation.ParseFaults(annotations{key: value}, nil)
	default:
		kind = map[bool]string{true: "Pod", false: "Namespace"}[annotation.IsPodKey(key)]
		_, invalid = annotation.ParseRateLimits(value, access.Origin{Key: key}, nil)
	}
	return p.create(t, newObject(t, kind, "annotations", key, value)), invalid
}

func (p valuePolicy) testSameVerdicts(t *testing.T) {
	for key, values := range sampleValues {
		for i, value := range slices.Concat(values.valid, values.invalid) {
			isValid := i < len(values.valid)
			if denial, invalid := p.judge(t, key, value); (denial == "") != isValid || (len(invalid) == 0) != isValid {
				t.Errorf("%s=%q, which is valid: %t\nthe policy says %q\nthe parser says %v", key, value, isValid, denial, invalid)
			}
		}
	}
	// The longest lists stay below the cost limit, so a mistake in the last entry is found.
	for key, entry := range map[string]string{
		annotation.KeyRateLimit: "%d ns/" + strings.Repeat("a", 63) + "/sa/" + strings.Repeat("b", 63) + "=1000000 dry-run\n",
		annotation.KeyFault:     "%d from=ns/" + strings.Repeat("a", 63) + "/sa/* delay=2s abort=503 percent=20 until=2099-01-01T00:00:00Z\n",
	} {
		var longest strings.Builder
		for i := range annotation.MaxLimitEntries - 1 {
			fmt.Fprintf(&longest, entry, i+1)
		}
		for last, isValid := range map[string]bool{fmt.Sprintf(entry, 8080): true, "10/s": false} {
			if denial, _ := p.judge(t, key, longest.String()+last); (denial == "") != isValid {
				t.Errorf("the longest %s, with %q: got %q", key, last, denial)
			}
		}
	}
	// A longer list would keep the API server busy for seconds, so only the parser checks it.
	for separators, isChecked := range map[int]bool{1024: true, 1025: false, 100_000: false} {
		if denial, invalid := p.judge(t, annotation.KeyRateLimit, strings.Repeat("a,", separators)); (denial != "") != isChecked || len(invalid) == 0 {
			t.Errorf("%d separators: the policy says %q, and the parser finds %d errors", separators, denial, len(invalid))
		}
	}
}

// The policy and the parser agree on the lists that are separated by commas. A pod with an invalid one would not start.
func (p valuePolicy) testPlainLists(t *testing.T) {
	for key, values := range map[string]struct{ valid, invalid []string }{
		annotation.KeyExcludePorts:  {[]string{"3306", " 25 ,\n65535\n"}, []string{"0", "025", "25 80", "25;80", "25-30", "mysql", "[25]"}},
		annotation.KeyOnDemandPorts: {[]string{"20", "20, 5000 - 5002"}, []string{"20-", "1-2-3", "*"}},
		annotation.KeyExcludeRanges: {[]string{"10.0.0.5", "10.0.0.0 / 8, FD00::/8,::,64:ff9b::1.2.3.4/128"}, []string{"10.0.0", "10.0.0.0/", "db.test", "10.0.0.5:80"}},
		annotation.KeyUpstreams:     {[]string{"orders", "Stock.Shop, a-1"}, []string{"shop/stock", "stock.shop.svc", "stock:80"}},
		annotation.KeyExportTo:      {[]string{"none", "Mesh-B, c"}, []string{"mesh_b", "mesh-b mesh-c", "*"}},
		annotation.KeyPorts:         {[]string{"8080", "None", "8080, 9090 = h2\n"}, nil},
		annotation.KeyHTTPPorts:     {[]string{"web", "api:8080, *:web,3000"}, nil},
	} {
		first := values.valid[0]
		for i, value := range slices.Concat(values.valid, values.invalid, []string{first + ",", "," + first, first + ", ," + first, " "}) {
			kind := "Deployment"
			_, err := annotation.Parse(annotations{key: value})
			isParsed := err == nil
			if key == annotation.KeyHTTPPorts {
				_, invalid := annotation.ParseHTTPPorts(value)
				kind, isParsed = "Namespace", len(invalid) == 0
			}
			denial := p.create(t, newObject(t, kind, "annotations", key, value))
			if isValid := i < len(values.valid); isParsed != isValid || (denial == "") != isValid || !isValid && !strings.Contains(denial, "write it like") {
				t.Errorf("%s=%q, which is valid: %t\nthe policy says %q\nthe parser accepts it: %t", key, value, isValid, denial, isParsed)
			}
		}
	}
}

// The policy accepts each random edit of a valid value that the parser accepts, and rejects most of the others.
func (p valuePolicy) testRandomEdits(t *testing.T) {
	count := 500
	if testing.Short() {
		count = 60
	}
	alphabet := []rune("    \t\r\n\n;;,,=:*/.-+_'0018aAsS\u017f\f")
	for key, values := range sampleValues {
		random := rand.New(rand.NewPCG(1, uint64(len(key))))
		var valid, rejected int
		for range count {
			value := []rune(values.valid[random.IntN(2)*random.IntN(len(values.valid))])
			for range 1 + random.IntN(2) {
				at, inserted := random.IntN(len(value)+1), random.IntN(len(alphabet))
				value = slices.Replace(value, at, min(at+random.IntN(2), len(value)), alphabet[inserted:inserted+random.IntN(2)]...)
			}
			switch denial, invalid := p.judge(t, key, string(value)); {
			case len(invalid) == 0 && denial != "":
				t.Errorf("%s=%q is valid, but the policy says %q", key, string(value), denial)
			case len(invalid) == 0:
				valid++
			case denial != "":
				rejected++
			}
		}
		t.Logf("%s: %d valid values, and %d of %d invalid values rejected", key, valid, rejected, count-valid)
		if valid < count/10 || rejected < (count-valid)*3/4 {
			t.Errorf("%s: want at least a tenth valid, and three quarters of the others rejected", key)
		}
	}
}

// checkCorrectedCommand runs the command that the policy suggests for a targetPort.
func (p valuePolicy) checkCorrectedCommand(t *testing.T, server *apiservertest.Server) {
	t.Helper()
	service := newObject(t, "Service", "labels", "app", "web")
	service.SetName("web")
	services := p.findResource(service)
	if _, err := services.Create(t.Context(), service, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	denial := p.patch(t, service, "annotations", annotation.KeyLoadBalancing, "8080 = cookie:Route:1h \nleast-request")
	_, command, _ := strings.Cut(denial, "not its targetPort: ")
	if want := "kubectl -n values annotate --overwrite service web endpoint.aether.io/load-balancing='80=cookie:Route:1h,least-request'"; command != want {
		t.Fatalf("got %q, want the command %q", denial, want)
	}
	kubectl(t, server, command)
}

// patch sets a key in an object's own metadata, and returns the policy's message.
func (p valuePolicy) patch(t *testing.T, object *unstructured.Unstructured, section, key, value string) string {
	t.Helper()
	patch, err := json.Marshal(map[string]map[string]annotations{"metadata": {section: {key: value}}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = p.findResource(object).Patch(t.Context(), object.GetName(), types.MergePatchType, patch, metav1.PatchOptions{})
	return extractDenial(t, err)
}

// An existing invalid value blocks neither a controller's pods, nor other updates, nor a deletion.
func (p valuePolicy) testExistingObjects(t *testing.T) {
	owned := newObject(t, "Pod", "annotations", annotation.KeyRateLimit, "10/s")
	owned.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "old", UID: "old"}})
	if got := p.create(t, owned); got != "" {
		t.Errorf("a ReplicaSet cannot create its pod: %s", got)
	}
	for _, o := range listOldObjects(t) {
		if got := p.patch(t, o, "labels", "team", "a"); got != "" {
			t.Errorf("the %s cannot be updated: %s", o.GetKind(), got)
		}
		if o.GetKind() == "Pod" && p.patch(t, o, "annotations", annotation.KeyRateLimit, "20/s") == "" {
			t.Error("an invalid value can be changed into another")
		}
		if err := p.findResource(o).Delete(t.Context(), o.GetName(), metav1.DeleteOptions{}); err != nil {
			t.Error(err)
		}
		if _, err := p.findResource(o).Patch(t.Context(), o.GetName(), types.MergePatchType, []byte(`{"metadata": {"finalizers": null}}`), metav1.PatchOptions{}); err != nil {
			t.Errorf("the finalizer of the %s cannot be removed: %v", o.GetKind(), err)
		}
	}
}
