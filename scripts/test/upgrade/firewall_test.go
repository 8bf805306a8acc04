package upgrade

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// The ports that a firewall leaves open. Port 15008 is for mesh hostnames.
const (
	only15009  = "15008, 15009"
	allPorts   = "15008, 15009, 8080, 5432"
	onlyTarget = "15008, 8080, 5432"
)

// firewallRules see each new connection before the mesh's rules do, as a NetworkPolicy would. They exempt one address, and
// the port that nodetest.AwaitCaptured dials.
const firewallRules = `table inet firewall {
	set open { type inet_service; elements = { %s } }
	counter blocked {}
	counter at15009 {}
	counter marked {}
	counter plaintext {}
	chain incoming {
		type filter hook prerouting priority raw;
		iifname "lo" return
		meta l4proto != tcp return
		tcp flags & (syn | ack) != syn return
		ip saddr %s return
		tcp dport 9 return
		tcp dport != @open counter name blocked drop
		tcp dport 15008 return
		tcp dport 15009 counter name at15009 return
		ip ttl 161-192 counter name marked return
		ip6 hoplimit 161-192 counter name marked return
		counter name plaintext
	}
}`

// firewall filters and counts the connections to pods in the mesh.
type firewall struct {
	exempt *node.Pod
	open   string
	pods   []*node.Pod
}

func (f *firewall) protect(t *testing.T, p *node.Pod) {
	t.Helper()
	runNft(t, p, fmt.Sprintf(firewallRules, f.open, f.exempt.IP()))
	f.pods = append(f.pods, p)
}

// allow changes the open ports, atomically for each pod. Established connections continue.
func (f *firewall) allow(t *testing.T, ports string) {
	t.Helper()
	f.open = ports
	for _, p := range f.pods {
		runNft(t, p, "flush set inet firewall open; add element inet firewall open { "+ports+" }")
	}
}

// count returns each counter's sum over all pods.
func (f *firewall) count(t *testing.T) map[string]int {
	t.Helper()
	counter, sums := regexp.MustCompile(`counter (\w+) \{\s*packets (\d+)`), map[string]int{}
	for _, p := range f.pods {
		for _, match := range counter.FindAllStringSubmatch(runNft(t, p, "list counters table inet firewall"), -1) {
			n, _ := strconv.Atoi(match[2]) // the expression matches only digits
			sums[match[1]] += n
		}
	}
	if len(sums) != 4 {
		t.Fatalf("the firewall has the counters %v, want four", sums)
	}
	return sums
}

func runNft(t *testing.T, p *node.Pod, command string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+p.Netns, "--", "nft", command).CombinedOutput()
	if err != nil {
		t.Fatalf("nft in pod %s: %v: %s", p.Spec.Name, err, out)
	}
	return string(out)
}
