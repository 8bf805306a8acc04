package check

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// The old connections of all workloads and nodes share one row, whose fix restarts nothing.
func TestOldConnectionsShareOneRow(t *testing.T) {
	t.Parallel()
	for namespace, want := range map[string]string{
		"shop":  "23 workloads in shop still have plaintext connections from before the label: the clients are sts/db-0 in shop, *`kubectl portolan reconnect -n shop`",
		"depot": "23 workloads in depot and shop still have*`kubectl portolan reconnect -A`",
	} {
		var nodes [2]NodeFacts
		for i := range 23 {
			b := status.Bypass{Namespace: "shop", Workload: fmt.Sprint("sts/db-", i), Service: "shop/db", Address: netip.MustParseAddrPort("10.96.0.9:5432")}
			if i == 22 {
				b.Namespace = namespace
			}
			nodes[i%2].Status.Bypasses.Found = append(nodes[i%2].Status.Bypasses.Found, b)
		}
		got := findResult(t, checkNodesTogether(t, nodes[:]...), "open connections").Warnings
		start, end, _ := strings.Cut(want, "*")
		if len(got) != 1 || !strings.HasPrefix(got[0].String(), start) || !strings.Contains(got[0].Fix, end) || strings.Contains(got[0].Fix, "restart") {
			t.Errorf("want one warning %q, got %q", want, got)
		}
	}
}
