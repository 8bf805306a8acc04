package setting

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	webLimit = annotation.KeyRateLimitPrefix + "web"
	webRule  = annotation.KeyAllowPrefix + "web"
)

func newForward(name string, number, target uint16) model.Forward {
	return model.Forward{Name: name, Number: number, Service: "web", Target: target}
}

// newShop returns a namespace with one pod, to which a Service maps 80→8080. The key is on the Namespace if it is for one service.
func newShop(key, value string, edits ...func(*Namespace, *Workload)) Namespace {
	n := Namespace{Name: "shop", Scope: AllPods, Now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	w := Workload{
		Object: model.ObjectRef{Kind: "Pod", Namespace: "shop", Name: "web-1"}, Owner: "Deployment web", Forwards: []model.Forward{newForward("", 80, 8080)},
		Names: []string{"web"},
		Pod:   map[string]string{key: value},
	}
	if annotation.IsForOneService(key) {
		moveToNamespace(&n, &w)
	}
	for _, edit := range edits {
		edit(&n, &w)
	}
	n.Workloads = append(n.Workloads, w)
	return n
}

func moveToNamespace(n *Namespace, w *Workload) {
	n.Annotations = w.Pod
	w.Namespace = w.Pod
	w.Pod = nil
}

func withForward(name string, number, target uint16) func(*Namespace, *Workload) {
	return func(_ *Namespace, w *Workload) { w.Forwards = append(w.Forwards, newForward(name, number, target)) }
}

func withScope(s Scope) func(*Namespace, *Workload) {
	return func(n *Namespace, _ *Workload) { n.Scope = s }
}

// reviewCase expects one problem with a severity and a text, or none if want is empty. A final $ anchors the text.
type reviewCase struct {
	n              Namespace
	severity, want string
}

func runReviewCases(t *testing.T, cases map[string]reviewCase) {
	t.Helper()
	for name, c := range cases {
		found := Review(c.n)
		if len(found) != min(len(c.want), 1) || len(found) > 0 && (found[0].Severity.String() != c.severity || !strings.Contains(found[0].String()+"$", c.want)) {
			t.Errorf("%s: got %+v, want the %s %q", name, found, c.severity, c.want)
		}
	}
}

// An entry for a Service's port is an error with the corrected command, unless the pod may have that port too.
func TestServicePortInPodKey(t *testing.T) {
	t.Parallel()
	const (
		patch    = `: kubectl -n shop patch deployment web -p '{"spec":{"template":{"metadata":{"annotations":{`
		annotate = ": kubectl annotate --overwrite namespace shop "
		fault    = " from=mesh abort=503 until=2027-01-01T00:00:00Z"
		noFix    = "write the pod's port$"
	)
	runReviewCases(t, map[string]reviewCase{
		"limit":         {newShop(annotation.KeyRateLimit, "80=80; 80 each=5"), "error", patch + `"endpoint.aether.io/rate-limit":"8080=80; 8080 each=5"}}}}}'$`},
		"rule":          {newShop(annotation.KeyAllow, "80=mesh; 80 GET /80=none"), "error", `"inbound.aether.io/allow":"8080=mesh; 8080 GET /80=none"`},
		"opening rule":  {newShop(annotation.KeyAllow, "80=anyone; *=mesh"), "error", `"8080=anyone; *=mesh"`},
		"balancing":     {newShop(annotation.KeyEjectAfter, "80,80=5"), "error", `"endpoint.aether.io/eject-after":"80,8080=5"`},
		"fault":         {newShop(annotation.KeyFault, "80"+fault), "error", ": kubectl -n shop annotate --overwrite pod web-1 'endpoint.aether.io/fault=8080" + fault + "'$"},
		"service limit": {newShop(webLimit, "80=5"), "error", "none of its pods declares port 80, and the Service web maps 80→8080; "},
		"service rule":  {newShop(webRule, "80=mesh"), "error", annotate + webRule + "=8080=mesh$"},
		"default rule":  {newShop(annotation.KeyAllow, "80=mesh", moveToNamespace), "error", annotate + "inbound.aether.io/allow=8080=mesh$"},
		"two ports":     {newShop(webLimit, "80=5, 81=6", withForward("", 81, 8081)), "error", "=8080=5, 8081=6'$"},
		"two lines":     {newShop(webLimit, "80=5\n80 each=1"), "error", `patch namespace shop -p '{"metadata":{"annotations":{"` + webLimit + `":"8080=5\n8080 each=1"}}}'$`},

		"two targets":   {newShop(webLimit, "80=5", withForward("", 80, 9090)), "error", noFix},
		"shared target": {newShop(webLimit, "80=5; 81=6", withForward("", 81, 8080)), "error", noFix},
		"long value":    {newShop(webRule, "80="+strings.Repeat("ns/shop/sa/web ", 50)), "error", noFix},

		"both numbers":    {newShop(webLimit, "80=5; 8080=5"), "warning", "none of its pods declares port 80;"},
		"unrelated port":  {newShop(annotation.KeyRateLimit, "81=5"), "warning", "the pod does not declare port 81;"},
		"other workloads": {newShop(annotation.KeyAllow, "80=mesh", moveToNamespace, withScope(SomeWorkloads)), "warning", "unless the entry is for another workload"},

		"target port":   {n: newShop(annotation.KeyRateLimit, "8080=5")},
		"also served":   {n: newShop(annotation.KeyRateLimit, "80=5", func(_ *Namespace, w *Workload) { w.Ports = []uint16{80} })},
		"also a target": {n: newShop(annotation.KeyRateLimit, "80=5", withForward("", 81, 80))},
		"starting":      {n: newShop(annotation.KeyRateLimit, "80=5", func(_ *Namespace, w *Workload) { w.MayServeOthers = true })},
		"other nodes":   {n: newShop(webLimit, "80=5", withScope(SomePods))},
		"expired":       {n: newShop(annotation.KeyFault, "80"+strings.Replace(fault, "2027", "2025", 1))},
		"metrics":       {n: newShop(webRule, "9090=anyone")},
		"another pod": {n: newShop(annotation.KeyAllow, "80=mesh", moveToNamespace, func(n *Namespace, _ *Workload) {
			n.Workloads = []Workload{{Ports: []uint16{80}}}
		})},
	})
}

// A Service's entry for a target port gets the corrected command, and its other errors do not.
func TestTargetPortInServiceKey(t *testing.T) {
	t.Parallel()
	newService := func(key, value string, more ...model.Forward) Namespace {
		s := model.KubeService{Key: model.ServiceKey{Namespace: "shop", Name: "web"}, Forwards: append(more, newForward("", 80, 8080))}
		s.ClusterIPs = []netip.Addr{netip.IPv4Unspecified()}
		s.Balancing = annotation.SelectBalancing(map[string]string{key: value})
		if key == annotation.KeyFailover {
			s.Failover = &value
		}
		for _, f := range s.Forwards {
			s.Ports = append(s.Ports, f.ServicePort)
		}
		return Namespace{Services: []model.KubeService{s}}
	}
	const command, noCommand = "not its targetPort: kubectl -n shop annotate --overwrite service web ", "not its targetPort$"
	runReviewCases(t, map[string]reviewCase{
		"sticky":      {newService(annotation.KeyLoadBalancing, "8080=header:x-user"), "error", command + "endpoint.aether.io/load-balancing=80=header:x-user$"},
		"failover":    {newService(annotation.KeyFailover, "east,8080=west"), "error", command + "'endpoint.aether.io/failover=east,80=west'$"},
		"two ports":   {newService(annotation.KeySlowStart, "8080=30s", newForward("", 81, 8080)), "error", noCommand},
		"both":        {newService(annotation.KeySlowStart, "80=1m,8080=30s"), "error", noCommand},
		"unrelated":   {newService(annotation.KeySlowStart, "9090=30s"), "error", noCommand},
		"also a port": {n: newService(annotation.KeySlowStart, "8080=30s", newForward("", 8080, 9090))},
	})
}

// An enforced limit on a port that a Service declares as TLS is an error, unless something says that the pod serves plain HTTP.
func TestLimitOnTLSPort(t *testing.T) {
	t.Parallel()
	https := withForward("https", 443, 8443)
	const cause = "the Service web declares port 443→8443 as TLS"
	runReviewCases(t, map[string]reviewCase{
		"name":          {newShop(annotation.KeyRateLimit, "8443=5; 8443 each=1", https), "error", cause},
		"Namespace key": {newShop(webLimit, "8443=5", withForward("tls-db", 443, 8443), withScope(SomePods)), "error", cause},
		"appProtocol": {
			newShop(webLimit, "8080=5", func(_ *Namespace, w *Workload) { w.Forwards[0].AppProtocol = "HTTPS" }), "error", "declares port 80→8080 as TLS",
		},
		"dry run":    {newShop(webLimit, "8443=5 dry-run", https), "warning", cause},
		"undeclared": {newShop(webLimit, "8443=5", withForward("", 443, 8443)), "warning", "port 8443 usually carries TLS"},
		"offloaded":  {n: newShop(webLimit, "8443=5", https, withForward("http", 81, 8443))},
		"listed":     {n: newShop(webLimit, "8443=5", https, func(_ *Namespace, w *Workload) { w.Listed = []port.Port{{Number: 8443, Protocol: port.HTTP}} })},
		"other port": {n: newShop(webLimit, "8080=5", https)},
	})
}

// A shell reads a quoted word back unchanged.
func TestJoinForShell(t *testing.T) {
	t.Parallel()
	for _, word := range []string{"", "a/b=80=5", "80 /it's=mesh; *=none", `a $HOME "\n" b`} {
		if got, err := exec.CommandContext(t.Context(), "sh", "-c", "printf %s. "+JoinForShell([]string{word})).Output(); err != nil || string(got) != word+"." {
			t.Errorf("got %q (%v), want %q", got, err, word)
		}
	}
}
