package collect

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
)

func formatScript(t *testing.T, proposals []audit.Proposal) string {
	t.Helper()
	var script strings.Builder
	if err := audit.PrintProposals(&script, proposals); err != nil {
		t.Fatal(err)
	}
	return script.String()
}

// runScript runs the proposals in a shell in which kubectl prints its arguments, one per line.
func runScript(t *testing.T, proposals []audit.Proposal) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "/bin/sh", "-ec", "kubectl() { printf '%s\\n' \"$@\"; }\n"+formatScript(t, proposals)).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// A proposal lists the callers that got through, with what its reviewer must know, and a shell passes it on unchanged.
func TestPropose(t *testing.T) {
	t.Parallel()
	pod, idle := newPod(t, "one", "8080=ns/shop/sa/a 10.0.0.0/8", ""), newPod(t, "idle", "", "")
	pod.Since, idle.Service.Name = noon().Add(-time.Minute), "idle"
	pod.addPlaintext("10.1.0.7", 8080, 1, 0)
	pod.addPlaintext("192.0.2.1", 8080, 0, 1)
	pod.Connected = connectedFrom("fd00::7", 9100)
	f := newFacts("node1", pod, idle)
	f.Since = noon().Add(-5 * time.Minute)
	f.Calls = metrics.InboundCounts{callFrom("a", "8080"): {Passed: 1}, callFrom("revoked", "8080"): {Passed: 1, Refused: 1}, callFrom("c", "8080"): {Refused: 1}}
	f.Open[openFrom("db", 5432)] = noon()
	f.Peers = map[netip.Addr]Peer{netip.MustParseAddr("10.1.0.7"): {Name: "ops/scraper"}}
	r := f.BuildReport("")

	const key = "allow.inbound.aether.io/payments=5432=ns/shop/sa/db; 8080=ns/shop/sa/a ns/shop/sa/revoked 10.1.0.7/32; 9100=fd00::7/128; *=none"
	want := `# Proposals for the callers that were allowed since 2026-01-02 11:55:00 UTC.
# shop/idle: no rule, because no caller was allowed
# warning: less than an hour of calls is known, because an Envoy started recently
# warning: shop/payments: a pod joined the mesh recently; its earlier plaintext clients are missing, as are those of any pod that it replaced
# warning: shop/payments: this admits callers that were allowed earlier and that the current rule refuses: ns/shop/sa/revoked on port 8080
# warning: shop/payments: these pods call in plaintext, and get new addresses when they are replaced: ops/scraper (10.1.0.7); bring their calls into the mesh, or admit the pod range
# warning: shop/payments: these addresses call in plaintext: fd00::7; if they can change, admit their range

# First try the rules. A dry run refuses nobody:
#   kubectl annotate namespace shop --overwrite '` + strings.Replace(key, "allow.", "dry-run.", 1) + `'

# Then enforce them:
kubectl annotate namespace shop --overwrite '` + key + `'
`
	if diff := cmp.Diff(want, formatScript(t, r.Propose(noon()))); diff != "" {
		t.Error(diff)
	}
	const flag = `--context=it's $HOME; *`
	if diff := cmp.Diff(flag+"\nannotate\nnamespace\nshop\n--overwrite\n"+key+"\n", runScript(t, r.Propose(noon(), flag))); diff != "" {
		t.Error(diff)
	}
}

// A warning is printed once for all its services, and the script names the declared ports that are open now and that a rule closes.
func TestProposeForSeveralServices(t *testing.T) {
	t.Parallel()
	f := newFacts("node1")
	for i, name := range []string{"a", "b", "c"} {
		p := newPod(t, name, "7070=none; *=anyone", "")
		p.Service.Name = name
		p.Since = noon().Add(-time.Duration(i+1) * time.Minute)
		p.Services.ContainerPorts = []uint16{7070, 9090, 9100}[:i+1]
		f.Pods = append(f.Pods, p)
		call := callFrom("web", "8080")
		call.DestinationService = name
		f.Calls[call] = metrics.InboundCount{Passed: 1}
	}
	const want = `# Proposals for the callers that were allowed since 2026-01-02 11:00:00 UTC.
# shop/b: closes these ports, which had no callers: 9090
# shop/c: closes these ports, which had no callers: 9090, 9100
# warning: a pod joined the mesh recently; its earlier plaintext clients are missing, as are those of any pod that it replaced

# First try`
	if got := formatScript(t, f.BuildReport("").Propose(noon())); !strings.HasPrefix(got, want) {
		t.Errorf("got\n%s", got)
	}
	const note = "\n\nnote: shop/a, shop/b and shop/c: a pod joined the mesh as late as 2026-01-02 11:59:00 UTC; its earlier plaintext clients are missing"
	var text strings.Builder
	if err := f.BuildReport("").Print(&text); err != nil || !strings.Contains(text.String(), note) || strings.Count(text.String(), "joined") != 1 {
		t.Errorf("got %v and\n%s", err, &text)
	}
}

// The calls to a name outlast its pods. Its key may still protect them under another name, so the proposal has a warning.
func TestProposeForFormerName(t *testing.T) {
	t.Parallel()
	f := newFacts("node1")
	f.Calls[callFrom("revoked", "8080")] = metrics.InboundCount{Passed: 1, Refused: 1}
	const want = "renamed pods, whose current rule may refuse these callers: ns/shop/sa/revoked on port 8080\n"
	if got := formatScript(t, f.BuildReport("").Propose(noon())); !strings.Contains(got, want) {
		t.Errorf("the script lacks %q:\n%s", want, got)
	}
}

// A script changes nothing if its rule could refuse a caller that got through.
func TestProposeIncomplete(t *testing.T) {
	t.Parallel()
	passed := metrics.InboundCount{Passed: 1}
	for name, tt := range map[string]struct {
		edit       func(*Facts)
		others     audit.Report
		want       string
		hasCommand bool
	}{
		"node is down": {edit: func(*Facts) {}, others: audit.Report{Problems: []string{"down\nkubectl again"}}, want: "down", hasCommand: true},
		"full set":     {edit: func(f *Facts) { f.Pods[0].Traffic.Full = true }, want: "more plaintext clients", hasCommand: true},
		"wildcard ID":  {edit: func(f *Facts) { f.Calls[callFrom("spiffe://b/*", "8080")] = passed }, want: "no rule can name", hasCommand: true},
		"257 callers": {want: "had 257 callers", edit: func(f *Facts) {
			for i := range access.MaxCallers {
				f.Calls[callFrom(fmt.Sprint("c", i), "8080")] = passed
			}
		}},
		"65 ports": {want: "more than 65 entries", edit: func(f *Facts) {
			for i := range 64 {
				f.Calls[callFrom("a", strconv.Itoa(1+i))] = passed
			}
		}},
		"name is no label": {want: "cannot be part of", edit: func(f *Facts) { f.Pods[0].Services.Name = "a b" }},
	} {
		f := newFacts("node1", newPod(t, "one", "", ""))
		f.Calls[callFrom("a", "8080")] = passed
		tt.edit(&f)
		got := audit.Merge(f.BuildReport(""), tt.others).Propose(noon())
		if len(got) != 1 || !strings.Contains(strings.Join(got[0].Problems, "\n"), tt.want) || (got[0].Command != "") != tt.hasCommand {
			t.Errorf("%s: got %+v", name, got)
		}
		if out := runScript(t, got); out != "" {
			t.Errorf("%s: the script runs kubectl with %q", name, out)
		}
	}
}

// For random traffic on several nodes, the proposed annotation admits a caller on a port if and only if it got through
// there.
func TestProposeAdmitsExactlyTheCallers(t *testing.T) {
	t.Parallel()
	names := []string{"a", "ab", "b", "spiffe://b/ns/shop/sa/a", "spiffe://b/x", "10.0.0.1", "10.0.0.2", "fd00::1"}
	numbers := []uint16{80, 5432, 8080, 65535}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		type call struct {
			caller access.Caller
			port   uint16
		}
		gotThrough := map[call]bool{}
		nodes := []Facts{newFacts("node1", newPod(t, "one", "", "")), newFacts("node2", newPod(t, "two", "*=none", ""))}
		for _, name := range names {
			for _, number := range numbers {
				f, action := &nodes[random.IntN(2)], random.IntN(5)
				count := []metrics.InboundCount{{Passed: 1}, {Passed: 1, Refused: 1}, {Refused: 1}, {Refused: 1}, {Refused: 1}}[action]
				isOpen := action == 2
				c := call{port: number}
				if address, err := netip.ParseAddr(name); err == nil {
					c.caller.Address = address
					f.Pods[0].addPlaintext(name, number, count.Passed, count.Refused)
					if isOpen {
						f.Pods[0].Connected = append(f.Pods[0].Connected, connectedFrom(name, number)...)
					}
				} else {
					counted := callFrom(name, strconv.Itoa(int(number)))
					c.caller.ID, f.Calls[counted] = formatID(counted, trustDomain), count
					if isOpen {
						f.Open[OpenCaller{Service: payments(), Port: number, ID: c.caller.ID}] = noon()
					}
				}
				gotThrough[c] = count.Passed > 0 || isOpen
			}
		}
		p := audit.Merge(nodes[0].BuildReport(""), nodes[1].BuildReport("")).Propose(noon())[0]
		resolved, err := annotation.ResolveAccess(annotation.AccessSource{
			Namespace: map[string]string{p.Key: p.Value}, Pod: map[string]string{annotation.KeyAllow: "*=anyone"}, Names: []string{"payments"},
		})
		if err != nil || len(p.Problems) > 0 {
			t.Fatalf("seed %d: %+v: %v", seed, p, err)
		}
		for c, want := range gotThrough {
			if resolved.Rule.Allows(c.port, c.caller, trustDomain) != want || resolved.Rule.Allows(1, c.caller, trustDomain) {
				t.Fatalf("seed %d: %q is wrong for %+v, which got through: %t", seed, p.Value, c, want)
			}
		}
	}
}

// Whatever ID another mesh certifies, it cannot widen the proposed rule or add a line to the script.
func FuzzProposeID(f *testing.F) {
	for _, path := range []string{"ns/a/sa/b", "*", "x mesh", "x;80=anyone", "x 0.0.0.0/0", "x'; id; '", "x\nid", "x\xff", "x ", "x,", "x;", "x,mesh", "x\n80=anyone"} {
		f.Add(path)
	}
	f.Fuzz(func(t *testing.T, path string) {
		id := "spiffe://b/" + path
		facts := newFacts("node1", newPod(t, "one", "*=none", ""))
		facts.Calls[callFrom(id, "8080")] = metrics.InboundCount{Passed: 1}
		got := facts.BuildReport("").Propose(noon())
		if p := got[0]; p.Value == "" && len(p.Problems) == 0 || p.Value != "" && (p.Value != "8080="+id+"; *=none" || strings.ContainsAny(id, "*; '")) {
			t.Errorf("got %+v", p)
		}
		for line := range strings.Lines(formatScript(t, got)) {
			if !strings.HasPrefix(line, "# ") && strings.TrimSpace(line) != "" && line != got[0].Command+"\n" {
				t.Errorf("the script has the line %q", line)
			}
		}
	})
}
