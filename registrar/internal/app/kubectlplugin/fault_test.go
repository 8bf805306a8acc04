package kubectlplugin

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

const (
	abortWeb     = "deploy/payments --port 8080 --from ns/shop/sa/web --abort 503"
	activeFault  = "9090 from=mesh delay=1s percent=100 until=2199-01-01T00:00:00Z"
	expiredFault = "7070 from=mesh abort=500 percent=100 until=2020-01-01T00:00:00Z"
	// patchConflict and readDenied are commands of a stand-in for kubectl.
	patchConflict = `echo 'Error from server (Conflict): the object has been modified' >&2; exit 1`
	readDenied    = `echo 'Error from server (Forbidden): User "u" cannot get resource "x" in API group ""' >&2; exit 1`
)

// faultCluster is the namespace shop, with the Deployment payments. Empty fields have defaults that cause no warning.
type faultCluster struct {
	// pods and services are JSON lists without their brackets, and namespace is the Namespace's metadata without its braces.
	pods, services, namespace string
	// cases take precedence in the case statement that stands in for kubectl.
	cases string
}

// renderFaultPod returns a running pod of the Deployment whose name precedes the last hyphen.
func renderFaultPod(name, annotations string) string {
	return fmt.Sprintf(`{"metadata":{"name":%q,"uid":"u","resourceVersion":"1","labels":{"app":"payments","pod-template-hash":"x"},"annotations":{%s},`+
		`"ownerReferences":[{"kind":"ReplicaSet","name":"%s-x","controller":true}]},`+
		`"spec":{"containers":[{"name":"app","ports":[{"name":"web","containerPort":8080},{"containerPort":9100}]}]},"status":{"phase":"Running"}}`,
		name, annotations, name[:strings.LastIndex(name, "-")])
}

func renderFaultKey(value string) string { return fmt.Sprintf(`"endpoint.aether.io/fault":%q`, value) }

// renderFaultService returns the Service payments, which forwards port 80 to the pod's port web.
func renderFaultService(portFields, annotations string) string {
	return fmt.Sprintf(`{"metadata":{"name":"payments","annotations":{%s}},"spec":{"clusterIPs":["192.0.2.9"],"selector":{"app":"payments"},`+
		`"ports":[{"protocol":"TCP","port":80,"targetPort":"web",%s}]}}`, annotations, portFields)
}

// run runs the command. patches has a sorted line for each successful patch. It and stdout have END for the new fault's end.
func (c faultCluster) run(t *testing.T, args string) (code int, stdout, stderr, patches string) {
	t.Helper()
	log := filepath.Join(t.TempDir(), "patches")
	script := fmt.Sprintf(`case "$*" in
%s
"get deploy/payments -n shop "*) echo '{"spec":{"selector":{"matchLabels":{"app":"payments"}}}}' ;;
"get pods --selector=app=payments -n shop "*) echo '{"items":[%s]}' ;;
"get services -n shop "*) echo '{"items":[%s]}' ;;
"get namespace/shop "*) echo '{"metadata":{"name":"shop",%s}}' ;;
"patch pod/"*" -n shop --type=merge "*) echo "$2 ${6#--patch=}" >> %q ;;
*) echo "unexpected: $*" >&2; exit 1 ;;
esac`, c.cases, cmp.Or(c.pods, renderFaultPod("payments-a", "")), cmp.Or(c.services, renderFaultService(`"name":"http"`, "")),
		cmp.Or(c.namespace, `"labels":{"aether.io/services":"true"}`), log)
	code, stdout, stderr = withKubectl(t, script, append([]string{"fault", "-n", "shop"}, strings.Split(args, " ")...)...)
	written, _ := os.ReadFile(log) // it does not exist without a patch
	patches = strings.Join(slices.Sorted(strings.Lines(string(written))), "")
	if end := regexp.MustCompile(`until: (\S+)`).FindStringSubmatch(stdout); end != nil {
		stdout, patches = strings.ReplaceAll(stdout, end[1], "END"), strings.ReplaceAll(patches, end[1], "END")
	}
	return code, stdout, stderr, patches
}

// renderPatch returns a line of faultCluster.run's patches. An empty value removes the key.
func renderPatch(pod, version, value string) string {
	key := renderFaultKey(value)
	if value == "" {
		key = `"endpoint.aether.io/fault":null`
	}
	return fmt.Sprintf(`pod/%s {"metadata":{"resourceVersion":%q,"annotations":{%s}}}`+"\n", pod, version, key)
}

// The command changes only the workload's own running pods, keeps the active faults of other ports, and says what happens.
func TestFault(t *testing.T) {
	t.Parallel()
	c := faultCluster{pods: strings.Join([]string{
		renderFaultPod("payments-a", ""), renderFaultPod("payments-b", renderFaultKey(expiredFault+";"+activeFault)),
		renderFaultPod("payments-v2-a", ""), strings.Replace(renderFaultPod("payments-c", ""), "Running", "Failed", 1),
	}, ",")}
	code, out, errText, patches := c.run(t, abortWeb+" --delay 2s --percent 20")
	const added = "8080 from=ns/shop/sa/web delay=2s abort=503 percent=20 until=END"
	if want := renderPatch("payments-a", "1", added) + renderPatch("payments-b", "1", activeFault+"; "+added); patches != want {
		t.Errorf("patches:\n%swant:\n%s", patches, want)
	}
	if code != 0 || errText != "" || out != `20% of the requests from ns/shop/sa/web to port 8080 of deploy/payments now wait 2s and then get status 503.
until: END
pods:  payments-a, payments-b
clear: kubectl portolan fault -n shop deploy/payments --port 8080 --clear
` {
		t.Errorf("exit status %d:\n%s%s", code, out, errText)
	}
	if _, out, _, _ = c.run(t, "-l app=payments --port 8080 --from mesh --delay 1s"); !strings.Contains(out, "payments-v2-a\nclear: kubectl portolan fault -n shop -l app=payments --port") {
		t.Errorf("with a selector:\n%s", out)
	}
}

// A fault lasts for 5 minutes or for --for, rounded up to a second.
func TestFaultEnd(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, 1, 5, 10, 0, 0, 1, time.FixedZone("", 3600))
	for args, want := range map[string]string{"": "2027-01-05T09:05:01Z", "--for 24h": "2027-01-06T09:00:01Z"} {
		var e faultEdit
		flags := newFaultCommand(process.Streams{}, &kubectl.Cluster{}).Flags()
		if err := cmp.Or(flags.Parse(strings.Fields(abortWeb+" "+args)), e.readFlags(flags, now)); err != nil || e.Until.Format(time.RFC3339) != want {
			t.Errorf("%q: until %v (%v), want %s", args, e.Until, err, want)
		}
	}
}

// --clear removes the faults of one port or of all, and does not write to pods without any.
func TestFaultClear(t *testing.T) {
	t.Parallel()
	c := faultCluster{pods: renderFaultPod("payments-a", "") + "," + renderFaultPod("payments-v2-a", renderFaultKey(activeFault)) + "," +
		renderFaultPod("payments-b", renderFaultKey(activeFault+"; 8080 from=mesh abort=503 until=2199-01-01T00:00:00Z"))}
	for args, want := range map[string]string{
		"--clear":             "Cleared the fault of these pods: payments-b\n" + renderPatch("payments-b", "1", ""),
		"--clear --port 8080": "Cleared the fault on port 8080 of these pods: payments-b\n" + renderPatch("payments-b", "1", activeFault),
		"--clear --port 81":   "Nothing to clear: no pod of deploy/payments in the namespace shop has a fault on port 81.\n",
	} {
		if code, out, errText, patches := c.run(t, "deploy/payments "+args); code != 0 || out+errText+patches != want {
			t.Errorf("%s: exit status %d:\n%s%s%swant:\n%s", args, code, out, errText, patches, want)
		}
	}
}

// The command keeps an entry that someone adds after it has read the pod.
func TestFaultConcurrentEdit(t *testing.T) {
	t.Parallel()
	edited := strings.Replace(renderFaultPod("payments-a", renderFaultKey(activeFault)), `"1"`, `"2"`, 1)
	c := faultCluster{cases: `patch*'"resourceVersion":"1"'*) ` + patchConflict + ` ;; "get pod/payments-a "*) echo '` + edited + `' ;;`}
	want := renderPatch("payments-a", "2", activeFault+"; 8080 from=ns/shop/sa/web abort=503 percent=100 until=END")
	if code, _, errText, patches := c.run(t, abortWeb); code != 0 || patches != want {
		t.Errorf("exit status %d, %q, patches:\n%swant:\n%s", code, errText, patches, want)
	}
}

// If one pod cannot be changed, the command changes the others, names both groups, and fails.
func TestFaultPartialFailure(t *testing.T) {
	t.Parallel()
	const conflict = `"patch pod/payments-a "*) ` + patchConflict + ` ;; "get pod/payments-a "*) echo '%s' ;;`
	first := renderFaultPod("payments-a", "")
	for cases, want := range map[string]string{
		`"patch pod/payments-a "*) echo 'the webhook refuses' >&2; exit 1 ;;`:          "the webhook refuses",
		`"patch pod/payments-a "*) echo 'Error from server (NotFound)' >&2; exit 1 ;;`: "it was deleted",
		fmt.Sprintf(conflict, strings.Replace(first, `"u"`, `"other"`, 1)):             "it was deleted",
		fmt.Sprintf(conflict, first): "Error from server (Conflict)",
	} {
		code, out, errText, _ := faultCluster{pods: first + "," + renderFaultPod("payments-b", ""), cases: cases}.run(t, abortWeb)
		if code != 1 || !strings.Contains(out, "of only 1 of the 2 pods of deploy/payments") || !strings.Contains(out, "pods:  payments-b\n") ||
			!strings.Contains(errText, "cannot change pod payments-a: "+want) {
			t.Errorf("exit status %d, %q, %q; want %q", code, out, errText, want)
		}
	}
}

// Each refusal names the value and the fix, and changes no pod.
func TestFaultErrors(t *testing.T) {
	t.Parallel()
	var full []string
	for i := range 64 {
		full = append(full, strings.Replace(activeFault, "9090", fmt.Sprint(i+1), 1))
	}
	for _, c := range []struct {
		args, want string
		cluster    faultCluster
	}{
		{args: "deploy/payments --from mesh --abort 503", want: "--port is required"},
		{args: "deploy/payments --port 8080 --abort 503", want: "--from is required"},
		{args: "deploy/payments --port 8080 --from mesh", want: "add --abort 503 or --delay 2s"},
		{args: abortWeb + " --port http", want: `invalid --port "http": write the pod's or the Service's port as a number`},
		{args: abortWeb + " --port 15008", want: `invalid --port: the mesh uses port 15008 itself, so write the application's port`},
		{args: abortWeb + " --from web", want: `invalid --from "web": write ns/<namespace>/sa/`},
		{args: abortWeb + " --from mesh;9090", want: `invalid --from "mesh;9090"`},
		{args: abortWeb + " --abort 200", want: `invalid --abort "200": write an HTTP status from 400 to 599`},
		{args: abortWeb + " --delay 2", want: `invalid --delay "2": write a delay from 1ms to 5m`},
		{args: abortWeb + " --percent 0", want: `invalid --percent "0": write a whole number from 1 to 100`},
		{args: abortWeb + " --for 25h", want: `invalid --for "25h": write a duration from 1s to 24h`},
		{args: abortWeb + " --for 0s", want: `invalid --for "0s"`},
		{args: "deploy/payments --clear --port=", want: `invalid --port ""`},
		{args: "deploy/payments --clear --from mesh", want: "omit --from"},
		{args: "--clear", want: "either an argument such as deploy/payments"},
		{args: "deploy/ --clear", want: `cannot select "deploy/"`},
		{abortWeb, "found no running pod for deploy/payments", faultCluster{pods: renderFaultPod("payments-v2-a", "")}},
		{abortWeb, "already has 64 faults", faultCluster{pods: renderFaultPod("payments-a", renderFaultKey(strings.Join(full, ";")))}},
		{abortWeb, "invalid --port 8080: pod payments-b declares it as tcp", faultCluster{
			pods: renderFaultPod("payments-a", "") + "," + renderFaultPod("payments-b", `"endpoint.aether.io/ports":"8080=tcp"`),
		}},
		{abortWeb, "you lack permission to patch pods in the namespace shop: fault needs", faultCluster{
			cases: `patch*) echo 'User "u" cannot patch resource "pods"' >&2; exit 1 ;;`,
		}},
	} {
		if code, out, errText, patches := c.cluster.run(t, c.args); code != 1 || out+patches != "" || !strings.Contains(errText, c.want) {
			t.Errorf("%s: exit status %d, %q, %q; want %q", c.args, code, out+patches, errText, c.want)
		}
	}
}

// A fault that misses requests, or that affects other callers, is injected with exactly one warning.
func TestFaultWarnings(t *testing.T) {
	t.Parallel()
	const (
		labeled = `"labels":{"aether.io/services":"true"},`
		eject   = `"endpoint.aether.io/eject-after":`
		listed  = `"endpoint.aether.io/ports":"8080"`
	)
	pod := func(annotations string) string { return renderFaultPod("payments-a", annotations) }
	unmarked, ejecting := renderFaultService(`"name":"web"`, ""), pod(eject+`"8080=5"`)
	for _, c := range []struct {
		flags, want string
		cluster     faultCluster
	}{
		{"", "pod payments-a is not in the mesh", faultCluster{namespace: `"labels":{}`}},
		{"", "pod payments-a is not in the mesh", faultCluster{pods: pod(`"aether.io/services":"false"`)}},
		{"", "pod payments-a is not in the mesh", faultCluster{pods: strings.Replace(pod(""), `"name":"app"`, `"name":"app","securityContext":{"privileged":true}`, 1)}},
		{"", "", faultCluster{namespace: `"labels":{}`, pods: pod(listed)}},
		{"", "cannot read the namespace", faultCluster{cases: `"get namespace/"*) ` + readDenied + " ;;"}},
		{"", "cannot list the Services", faultCluster{cases: `"get services "*) ` + readDenied + " ;;"}},
		{"", "this replaces the fault \"8080 from=mesh delay=1s", faultCluster{pods: pod(renderFaultKey(strings.Replace(activeFault, "9090", "8080", 1)))}},
		{" --port 81", "does not declare port 81", faultCluster{pods: pod("") + "," + renderFaultPod("payments-b", "")}},
		{" --port 9100", "calls to a pod IP are raw TCP", faultCluster{}},
		{"", "raw TCP and get no fault, unless a route names", faultCluster{services: unmarked}},
		{"", "raw TCP, so they get no fault", faultCluster{services: renderFaultService(`"name":"http","appProtocol":"tcp"`, "")}},
		{"", "", faultCluster{services: unmarked, pods: pod(listed)}},
		{"", "", faultCluster{services: unmarked, namespace: labeled + `"annotations":{"config.aether.io/http-ports":"payments"}`}},
		{"", "", faultCluster{services: unmarked, namespace: labeled + `"annotations":{"rate-limit.endpoint.aether.io/payments":"8080=5"}`}},
		{"", "aborted requests count toward eject-after: after 5", faultCluster{pods: ejecting}},
		{"", "aborted requests count toward eject-after: after 3", faultCluster{services: renderFaultService(`"name":"http"`, eject+`"80=3"`)}},
		{" --abort 404", "aborted gRPC calls count toward eject-after", faultCluster{pods: ejecting}},
		{" --abort 429", "", faultCluster{pods: ejecting}},
		{"", "", faultCluster{pods: ejecting, services: renderFaultService(`"name":"http"`, eject+`"off"`)}},
	} {
		code, _, errText, patches := c.cluster.run(t, abortWeb+c.flags)
		if code != 0 || patches == "" || !strings.Contains(errText, c.want) || strings.Count(errText, "\n") != min(len(c.want), 1) {
			t.Errorf("%q in %+v: exit status %d, %q; want %q", c.flags, c.cluster, code, errText, c.want)
		}
	}
}
