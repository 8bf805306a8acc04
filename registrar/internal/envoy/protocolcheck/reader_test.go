package protocolcheck

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
)

// The cases are what Envoy 1.40 counted for applications that speak one protocol and are
// called in both.
func TestMismatch(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		declared port.Protocol
		counts   counts
		speaks   port.Protocol
		wrong    bool
	}{
		{"never called", port.HTTP, counts{}, port.Unknown, false},
		{"HTTP/2 only, called in HTTP/1.1", port.HTTP, counts{http1: 2, errors: 1, closed: 1}, port.Unknown, true},
		{"HTTP/2 only, called in both", port.HTTP, counts{http1: 2, http2: 1, errors: 2, responses: 7}, port.H2, true},
		{"HTTP/2 only, some of its calls were canceled", port.HTTP, counts{http1: 2, http2: 1, errors: 2, failed: 1, responses: 7}, port.Unknown, false},
		{"HTTP/1.1 only, called in both", port.HTTP, counts{http1: 1, http2: 1, errors: 1, failed: 1, responses: 2}, port.Unknown, false},
		{"HTTP/1.1, with one invalid response", port.HTTP, counts{http1: 9, errors: 1, responses: 80}, port.Unknown, false},
		{"HTTP/1.1, ended in the middle of its one connection", port.HTTP, counts{http1: 1, closed: 1, responses: 80}, port.Unknown, false},
		{"the same, called in both", port.HTTP, counts{http1: 3, http2: 1, closed: 3, responses: 80}, port.Unknown, false},
		{"HTTP/2 only, called in both, closes immediately", port.HTTP, counts{http1: 11, http2: 1, closed: 11, responses: 80}, port.H2, true},
		{"no HTTP", port.HTTP, counts{http1: 2, http2: 1, errors: 3, failed: 1}, port.Unknown, true},
		{"closed twice", port.HTTP, counts{http1: 2, closed: 2}, port.Unknown, false},
		{"closes every connection", port.HTTP, counts{http1: 3, http2: 1, closed: 4, failed: 1}, port.Unknown, true},
		{"answers slowly", port.HTTP, counts{http1: 5}, port.Unknown, false},
		{"an h2 port in HTTP/2", port.H2, counts{http2: 3, responses: 9}, port.Unknown, false},
		{"an h2 port without HTTP/2", port.H2, counts{http2: 3, errors: 3, failed: 3}, port.Unknown, true},
		{"an h2 port that was http", port.H2, counts{http1: 2, errors: 2, http2: 1}, port.Unknown, false},
		{"a tcp port", port.TCP, counts{http1: 2, errors: 2}, port.Unknown, false},
	} {
		if speaks, wrong := tt.counts.detectMismatch(tt.declared); speaks != tt.speaks || wrong != tt.wrong {
			t.Errorf("%s: %v, %v, want %v, %v", tt.name, speaks, wrong, tt.speaks, tt.wrong)
		}
	}
}

// Counters are grouped by cluster, and unused counters are dropped.
func TestGroupByCluster(t *testing.T) {
	t.Parallel()
	got := groupByCluster(map[string]int{
		"cluster.app|a-eth0|80.upstream_cx_http1_total": 2, "cluster.app|a-eth0|80.upstream_cx_protocol_error": 1,
		"cluster.app|a-eth0|80.upstream_rq_503": 7, "cluster.app|b-eth0|80.upstream_rq_2xx": 3, "nonsense": 1,
	})
	if len(got) != 2 || got["cluster.app|a-eth0|80"] != (counts{http1: 2, errors: 1}) || got["cluster.app|b-eth0|80"] != (counts{responses: 3}) {
		t.Errorf("got %v", got)
	}
}
