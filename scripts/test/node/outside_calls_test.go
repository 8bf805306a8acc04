package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	outsideOpened   = "portolan_outside_connections_total"
	outsideAnswered = "portolan_outside_answered_connections_total"
)

// outsideScene is a node whose namespace shop has the label, and the world outside it.
type outsideScene struct {
	*cluster
	*world
}

// addCaller adds a pod that is in the mesh only by the label, and is reported under its name.
func (s outsideScene) addCaller(t *testing.T, name string) *node.Pod {
	t.Helper()
	return s.addEdited(t, servingPod(name), func(p *corev1.Pod) { p.Labels = map[string]string{"app": name} })
}

// addNamedCaller adds a pod that also uses mesh DNS and mesh hostnames.
func (s outsideScene) addNamedCaller(t *testing.T, name string) *node.Pod {
	t.Helper()
	spec := node.PodSpec{Name: name, Annotations: map[string]string{annotation.KeyService: name, annotation.KeyPorts: "none"}}
	return s.addEdited(t, spec, func(*corev1.Pod) {})
}

// The calls that leave the mesh are counted and named, and work as without the mesh.
func TestOutsideCalls(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.node = startNode(t, node.Options{RegistrarFlags: append(c.NodeFlags(t), nodetest.MetricsFlag, "--outside-host-label", "--sweep-interval=200ms")})
	s := outsideScene{c, startWorld(t)}
	s.setAddress("api.example.test", "203.0.113.10")
	t.Run("a hostname", s.checkHostname)
	t.Run("a CNAME whose address changes", s.checkChangingAddress)
	t.Run("an ExternalName Service", s.checkExternalName)
	t.Run("a database over IPv6, and UDP", s.checkOtherProtocols)
	t.Run("dropped and refused calls", s.checkUnanswered)
	t.Run("calls in the mesh and to an unlabeled namespace", s.checkServices)
	t.Run("a Job", s.checkJob)
	t.Run("two names of one address", s.checkSharedAddress)
	t.Run("a scan", s.checkScan)
	t.Run("malformed responses", s.checkMalformed)
	t.Run("a flood of responses", s.checkResponseFlood)
	t.Run("a frozen registrar", s.checkFrozenRegistrar)
	t.Run("a damaged table", s.checkDamagedTable)
}

func (s outsideScene) checkHostname(t *testing.T) {
	web, neighbor := s.addCaller(t, "web"), s.addCaller(t, "neighbor")
	s.setAddress("renamed.example.test", "203.0.113.10")
	for range 7 {
		callHost(t, web, "API.Example.test", "443")
	}
	queryWorld(t, neighbor, "renamed.example.test") // pods share no names
	wantOutside(t, "web", "host api.example.test 443/tcp 7 0 0")
	for _, metric := range []string{outsideOpened, outsideAnswered} {
		if got := nodetest.SumMetric(t, metric, `source_namespace="shop"`, `source_service="web"`, `host="api.example.test"`, `port="443"`, `protocol="tcp"`); got != 7 {
			t.Errorf("%s is %v, want 7", metric, got)
		}
	}
	// A pod with a mesh hostname gets its responses from mesh DNS.
	named := s.addNamedCaller(t, "named")
	if got, err := named.Curl(t.Context(), "http://"+node.OutsideName+"/", "-4"); err != nil {
		t.Fatalf("%v: %v", got, err)
	}
	wantOutside(t, "named", "host "+node.OutsideName+" 80/tcp 1 0 0")
}

func (s outsideScene) checkChangingAddress(t *testing.T) {
	p := s.addCaller(t, "cdn")
	for i := range 20 {
		s.setAddress("assets.example.test", fmt.Sprint("203.0.113.", 100+i))
		callHost(t, p, "assets.example.test", "443")
		if i == 10 {
			readOutside(t)
		}
	}
	wantOutside(t, "cdn", "host assets.example.test 443/tcp 20 0 0")
}

// checkExternalName checks that a row has the target of a CNAME only if a Service has that target. The world responds to every
// name with a CNAME to edge.cdn.test.
func (s outsideScene) checkExternalName(t *testing.T) {
	p := s.addCaller(t, "aliased")
	s.Kubectl(t, "-n", shop, "create", "service", "externalname", "edited", "--external-name=next.example.test")
	s.Kubectl(t, "-n", shop, "create", "service", "externalname", "db", "--external-name=edge.cdn.test")
	s.setAddress("db.shop.svc.cluster.local", "203.0.113.60")
	wait.Within(t, readyTimeout, func() string { // until the registrar knows the Services
		callHost(t, p, "db.shop.svc.cluster.local", "5432")
		if out, _ := runInspected(t, s.node, "outside -n shop aliased"); !strings.Contains(out, "  edge.cdn.test (Service shop/db)  5432 ") {
			return out
		}
		return ""
	})
	awaitInspected(t, s.node, "outside -n shop aliased -o json", 0, `"destination": "db.shop.svc.cluster.local",\s+"externalName": "edge.cdn.test"`)
	for i, name := range []string{"edited.shop.svc.cluster.local", "api.eu.svc.example.test", "db.shop.example.test"} {
		s.setAddress(name, fmt.Sprint("203.0.113.", 61+i))
		callHost(t, p, name, "443")
		awaitInspected(t, s.node, "outside -n shop aliased", 0, `aliased +`+name+` +443 `)
	}
}

func (s outsideScene) checkOtherProtocols(t *testing.T) {
	p := s.addCaller(t, "ledger")
	s.setAddress("db.example.test", "2001:db8::5")
	queryWorld(t, p, "db.example.test")
	defer connectOutside(t, p, "[2001:db8::5]:5432").Close() // the server speaks first
	flow, err := node.Dial(t.Context(), p.Netns, "udp", "203.0.113.7:8125")
	must(t, err)
	defer flow.Close()
	_, err = flow.Write([]byte("requests:1|c"))
	must(t, err)
	wantOutside(t, "ledger", "host db.example.test 5432/tcp 1 0 1", "address 203.0.113.7 8125/udp 1 0 0")
}

func (s outsideScene) checkUnanswered(t *testing.T) {
	p := s.addCaller(t, "hooks")
	s.setAddress("hooks.example.test", "203.0.113.20")
	runOnNode(t, "nft", "table inet egress { chain input { type filter hook input priority 0; ip daddr 203.0.113.20 drop; }; }")
	queryWorld(t, p, "hooks.example.test")
	dial := func(address string, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := node.Dial(ctx, p.Netns, "tcp", address)
		return err
	}
	if err := dial("203.0.113.20:443", 1500*time.Millisecond); !os.IsTimeout(err) { // long enough for a retransmission
		t.Errorf("a dropped call: %v", err)
	}
	if err := dial("203.0.113.21:444", readyTimeout); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a refused call: %v", err)
	}
	wantOutside(t, "hooks", "host hooks.example.test 443/tcp 1 1 0", "address 203.0.113.21 444/tcp 1 1 0")
	runOnNode(t, "nft", "delete table inet egress")
	callHost(t, p, "hooks.example.test", "443")
	wantOutside(t, "hooks", "host hooks.example.test 443/tcp 2 1 0", "address 203.0.113.21 444/tcp 1 1 0")
}

func (s outsideScene) checkServices(t *testing.T) {
	spec := servingPod("payments", "http:8080", "tcp:5432")
	spec.Annotations = map[string]string{annotation.KeyPorts: "8080,5432=tcp", annotation.KeyService: "payments"}
	server, outsider := s.addEdited(t, spec, func(*corev1.Pod) {}), s.addOutsider(t, "outsider")
	carried, mixed := s.addService(t, "payments", server), s.addService(t, "mixed", server, outsider)
	s.CreateNamespace(t, "legacy")
	inventory := s.CreateService(t, "legacy", "inventory", corev1.ServiceSpec{Ports: webPorts()})
	controlplane.Forward(t, inventory.Address(81), podAddress(outsider, 5432))
	// This pod waits for the node, because a call that comes too early does bypass the mesh.
	scout := s.addNamedCaller(t, "scout")
	awaitService(t, scout, carried, server)
	awaitService(t, scout, mixed, server, outsider)
	nodetest.AwaitCaptured(t, scout, server)
	vip, err := scout.Lookup(t.Context(), "payments.shop.aether.internal")
	if err != nil || len(vip.Addresses) != 1 {
		t.Fatalf("%+v: %v", vip, err)
	}
	hostname := vip.Addresses[0] + ":5432"
	route{scout, hostname, probeTCP}.await(t, server)

	p := s.addNamedCaller(t, "buyer")
	for _, address := range []string{carried.Address(81), hostname, podAddress(server, 5432)} {
		holdTCP(t, p, address)
	}
	for range 8 { // Envoy's plaintext connections to the outsider do not count either
		holdTCP(t, p, mixed.Address(81))
	}
	wantOutside(t, "buyer")
	wantOutside(t, "payments")
	holdTCP(t, p, inventory.Address(81))
	wantOutside(t, "buyer", "service legacy/inventory 81/tcp 1 0 1")
}

func (s outsideScene) checkJob(t *testing.T) {
	p := s.addCaller(t, "report")
	callHost(t, p, "api.example.test", "443")
	s.DeletePod(t, p)
	wantOutside(t, "report", "host api.example.test 443/tcp 1 0 0")
}

func (s outsideScene) checkSharedAddress(t *testing.T) {
	p := s.addCaller(t, "mailer")
	s.setAddress("mail.example.test", "203.0.113.10")
	callHost(t, p, "api.example.test", "443")
	callHost(t, p, "mail.example.test", "443")
	wantOutside(t, "mailer", "host mail.example.test 443/tcp 2 0 0 api.example.test")
}

func (s outsideScene) checkScan(t *testing.T) {
	const addresses, rowsPerWorkload = 5000, 64
	p, neighbor := s.addCaller(t, "scanner"), s.addCaller(t, "bystander")
	callHost(t, p, "api.example.test", "443")
	for i, ip := 0, netip.MustParsePrefix(worldRange).Addr().Next(); i < addresses; i, ip = i+1, ip.Next() {
		must(t, connectOutside(t, p, netip.AddrPortFrom(ip, 443).String()).Close())
	}
	callHost(t, neighbor, "api.example.test", "443")
	rows := listOutside(t, "scanner")
	if len(rows) != rowsPerWorkload+1 || rows[0] != "host api.example.test 443/tcp 1 0 0" || rows[rowsPerWorkload] != fmt.Sprintf("other 0/ %d 0 0", addresses-rowsPerWorkload+1) {
		t.Errorf("the scanner has %d rows: %q", len(rows), rows)
	}
	wantOutside(t, "bystander", "host api.example.test 443/tcp 1 0 0")
	page, err := s.node.Metrics(t.Context())
	must(t, err)
	series := slices.DeleteFunc(strings.Split(page, "\n"), func(line string) bool {
		return !strings.HasPrefix(line, outsideOpened) || !strings.Contains(line, `"scanner"`)
	})
	if total := nodetest.SumMetric(t, outsideOpened, `source_service="scanner"`); len(series) != rowsPerWorkload+1 || total != addresses+1 {
		t.Errorf("the scanner has %d series with %v connections", len(series), total)
	}
}

func (s outsideScene) checkMalformed(t *testing.T) {
	p, ip := s.addCaller(t, "parser"), netip.MustParseAddr("203.0.113.30")
	for name, change := range map[string]func(*dns.Msg) []byte{
		"cut":  func(q *dns.Msg) []byte { return slices.Clip(packAnswer(q, ip)[:len(packAnswer(q, ip))-2]) },
		"loop": func(q *dns.Msg) []byte { return append(packAnswer(q, ip)[:12], 0xc0, 12, 0, 1, 0, 1) },
		"quote": func(q *dns.Msg) []byte {
			q.Question[0].Name = `a\"}\010evil.test.`
			return packAnswer(q, ip)
		},
	} {
		s.setResponse(name, change)
		if response := queryWorld(t, p, name); len(response) < 18 {
			t.Errorf("%s: the pod got %q", name, response)
		}
	}
	must(t, connectOutside(t, p, "203.0.113.30:443").Close())
	callHost(t, p, "api.example.test", "443")
	wantOutside(t, "parser", "host api.example.test 443/tcp 1 0 0", "address 203.0.113.30 443/tcp 1 0 0")
	page, err := s.node.Metrics(t.Context())
	must(t, err)
	parser := expfmt.NewTextParser(model.LegacyValidation)
	if _, err := parser.TextToMetricFamilies(strings.NewReader(page)); err != nil || strings.Contains(page, "evil") {
		t.Errorf("the metrics are invalid or have the name (%v):\n%s", err, page)
	}
}

// The responses beyond a pod's limit are counted, and another pod's calls keep their names.
func (s outsideScene) checkResponseFlood(t *testing.T) {
	p, neighbor := s.addCaller(t, "chatty"), s.addCaller(t, "quiet")
	wait.For(t, func() string {
		for range 1000 {
			queryWorld(t, p, "api.example.test")
		}
		if readOutside(t); nodetest.SumMetric(t, "portolan_outside_skipped_dns_responses_total") == 0 {
			return "no response was skipped"
		}
		return ""
	})
	callHost(t, neighbor, "api.example.test", "443")
	wantOutside(t, "quiet", "host api.example.test 443/tcp 1 0 0")
}

func (s outsideScene) checkFrozenRegistrar(t *testing.T) {
	p := s.addCaller(t, "steady")
	must(t, s.node.Registrar.Signal(syscall.SIGSTOP))
	func() {
		defer func() { must(t, s.node.Registrar.Signal(syscall.SIGCONT)) }()
		for range 500 {
			callHost(t, p, "api.example.test", "443")
		}
	}()
	wantOutside(t, "steady", "host api.example.test 443/tcp 500 0 0")
}

// A flushed table is programmed again. If that is impossible, the pod gets an event, and its calls work.
func (s outsideScene) checkDamagedTable(t *testing.T) {
	p := s.addCaller(t, "flusher")
	callHost(t, p, "api.example.test", "443")
	readOutside(t)
	_, err := p.Exec(t.Context(), "nft", "delete table inet portolan_outside")
	must(t, err)
	readOutside(t)
	callHost(t, p, "api.example.test", "443")
	wantOutside(t, "flusher", "host api.example.test 443/tcp 2 0 0")

	// Only the process that has created such a table can change it.
	owner, err := p.Start("owner", "sh", "-c", `{ echo 'delete table inet portolan_outside; add table inet portolan_outside { flags owner; }'; exec sleep infinity; } | exec nft -i`)
	must(t, err)
	wait.Until(t, "a problem in the report", func() bool { return strings.Contains(fmt.Sprint(readOutside(t).Problems), "not permitted") })
	s.awaitEvent(t, p, "may be missing", "operation not permitted")
	callHost(t, p, "api.example.test", "443")
	must(t, owner.Kill())
	wait.Until(t, "the repair", func() bool { return len(readOutside(t).Problems) == 0 })
}

// While a namespace's pods cannot join, outside and access say so first, instead of reporting a namespace without mesh pods.
func TestReportsOfWaitingPods(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop)
	c.startNode(t)
	outsideScene{cluster: c}.addCaller(t, "web")
	awaitInspected(t, c.node, "outside -n shop", 0, "^no mesh pods in the namespace shop")

	c.LabelNamespace(t, shop, annotation.KeyServices, "true") // the node has no container runtime, which adoption needs
	for _, command := range []string{"outside -n shop", "access -n shop", "access -n shop web"} {
		awaitInspected(t, c.node, command, 2, "^the result is incomplete: shop/web: pods cannot join the mesh yet, .*no container runtime")
	}
	awaitInspected(t, c.node, "access -n shop --propose", 2, "^# the result is incomplete: pods cannot join the mesh yet")
	awaitInspected(t, c.node, "outside -n other", 0, "^no mesh pods in the namespace other")
}

// The counting follows the label and the flag in running pods, and survives a restart without counting anything twice.
func TestOutsideCallsOverChanges(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	s := outsideScene{c, startWorld(t)}
	s.setAddress("api.example.test", "203.0.113.10")
	p := s.addCaller(t, "web")
	awaitTable := func(want bool) {
		t.Helper()
		wait.Until(t, fmt.Sprint("the table exists: ", want), func() bool {
			out, err := p.Exec(t.Context(), "nft", "list", "tables")
			must(t, err)
			return strings.Contains(out, "portolan_outside") == want
		})
	}
	restart := func(value string) {
		t.Helper()
		must(t, c.node.Registrar.Stop(t.Context()))
		c.node.Registrar.SetFlag("--outside-calls", value)
		must(t, c.node.StartRegistrar(t.Context()))
		must(t, c.node.WaitReady(t.Context()))
	}

	// A running pod cannot be adopted without a container runtime, so it leaves and joins again.
	c.LabelNamespace(t, shop, annotation.KeyServices, "false")
	awaitTable(false)
	older := connectOutside(t, p, "203.0.113.10:5432")
	defer older.Close()
	wantOutside(t, "web")
	c.LabelNamespace(t, shop, annotation.KeyServices, "true")
	awaitTable(true)
	wantOutside(t, "web", "address 203.0.113.10 5432/tcp 0 0 1")

	callHost(t, p, "api.example.test", "443")
	wantOutside(t, "web", "host api.example.test 443/tcp 1 0 0", "host api.example.test 5432/tcp 0 0 1")
	page, err := c.node.Metrics(t.Context())
	must(t, err)
	if nodetest.SumMetric(t, outsideOpened, `port="443"`) != 1 || strings.Contains(page, "example.test") || strings.Contains(page, "203.0.113.") {
		t.Errorf("by default, the metrics must have the call without its host:\n%s", page)
	}

	restart("true")
	wantOutside(t, "web", "address 203.0.113.10 5432/tcp 0 0 1")
	callHost(t, p, "api.example.test", "443")
	wantOutside(t, "web", "host api.example.test 443/tcp 1 0 0", "host api.example.test 5432/tcp 0 0 1")

	restart("false")
	awaitTable(false)
	callHost(t, p, "api.example.test", "443")
	if report := readOutside(t); !report.Disabled || len(report.Calls) > 0 {
		t.Errorf("with the feature off: %+v", report)
	}
	if raw, err := p.Exec(t.Context(), "cat", "/proc/net/raw", "/proc/net/raw6"); err != nil || strings.Count(strings.TrimSpace(raw), "\n") != 1 {
		t.Errorf("the pod still has raw sockets (%v):\n%s", err, raw)
	}
	if _, err := older.Write([]byte("still open")); err != nil {
		t.Error(err)
	}
}
