package metrics

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// meterRig has a Meter for the pods shop/client and other/client. Every port belongs to shop/web, and is raw TCP unless it is 80.
type meterRig struct {
	handler *Handler
	pods    []model.Pod
	refused []model.RefusedDials
	// lookups counts the calls of the functions that are too slow for an idle node.
	lookups int
}

func newMeterRig() *meterRig {
	r := &meterRig{}
	for i, namespace := range []string{"shop", "other"} {
		r.pods = append(r.pods, model.Pod{
			Service: model.ServiceKey{Namespace: namespace, Name: "client"}, Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})},
		})
	}
	r.handler = New(Config{Meter: &Meter{
		TakeRefused: func() (out []model.RefusedDials) {
			out, r.refused = r.refused, nil
			return out
		},
		FindPort: func(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
			pt := port.Port{Number: at.Port(), Protocol: port.TCP}
			if at.Port() == 80 {
				pt.Protocol = port.HTTP
			}
			return model.ServiceKey{Namespace: "shop", Name: "web"}, pt, true
		},
		ListPods: func() []model.Pod {
			r.lookups++
			return r.pods
		},
		FindLimited: func() model.Pod {
			r.lookups++
			return r.pods[0]
		},
	}})
	return r
}

func (r *meterRig) refuse(pod int, number uint16, count uint64) {
	r.refused = append(r.refused, model.RefusedDials{From: r.pods[pod].Addresses[0], To: netip.AddrPortFrom(netip.MustParseAddr("10.96.0.1"), number), Count: count})
}

// read returns the page for an Envoy that has closed this many connections at a limit.
func (r *meterRig) read(t *testing.T, closed int, started time.Time) string {
	t.Helper()
	var page strings.Builder
	from := fmt.Sprintf("envoy_listener_downstream_cx_overflow{envoy_listener_address=\"out_tcp\"} %d\n", closed)
	if err := r.handler.rewriteMetrics(&page, strings.NewReader(from), nil, started); err != nil {
		t.Fatal(err)
	}
	return page.String()
}

// Refused connections add up as failed calls, cost no lookup while there are no new ones, and expire.
func TestMeterCountsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newMeterRig()
		r.refuse(0, 80, 2)
		r.read(t, 0, time.Now())
		r.refuse(0, 80, 3)
		r.refuse(0, 81, 1)
		r.read(t, 0, time.Now())
		time.Sleep(meterTimeout - time.Second)
		r.lookups = 0
		page := r.read(t, 0, time.Now())
		const call = `_total{reporter="source",source_namespace="shop",source_service="client",destination_namespace="shop",destination_service="web",`
		for _, want := range []string{
			`portolan_requests` + call + `port="80",protocol="http",code="0",dialled="10.96.0.1:80",reason="no ready pod"} 5`,
			`portolan_failed_requests` + call + `port="80",protocol="http",failure="no ready pod",code="0",dialled="10.96.0.1:80",reason="no ready pod"} 5`,
			`portolan_connections` + call + `port="81",protocol="tcp",code="UH",dialled="10.96.0.1:81",reason="no ready pod"} 1`,
			`portolan_failed_connections` + call + `port="81",protocol="tcp",failure="no ready pod",code="UH",dialled="10.96.0.1:81",reason="no ready pod"} 1`,
		} {
			if !strings.Contains(page, want+"\n") {
				t.Errorf("no %s in:\n%s", want, page)
			}
		}
		time.Sleep(time.Second)
		if page := r.read(t, 0, time.Now()); strings.Contains(page, "portolan_") || r.lookups > 0 {
			t.Errorf("an idle meter made %d lookups, and has:\n%s", r.lookups, page)
		}
	})
}

// A namespace that exceeds its limit of series costs no other namespace a series.
func TestMeterLimitsSeries(t *testing.T) {
	t.Parallel()
	r := newMeterRig()
	for number := range uint16(2 * maxMeterSeries) {
		r.refuse(0, 1000+number, 1)
	}
	r.refuse(1, 81, 1)
	page := r.read(t, 0, time.Now())
	for namespace, want := range map[string]int{"shop": maxMeterSeries, "other": 1} {
		if got := strings.Count(page, `portolan_connections_total{reporter="source",source_namespace="`+namespace); got != want {
			t.Errorf("%s has %d series, want %d", namespace, got, want)
		}
	}
}

// The connections that Envoy closes at a limit count once, despite overlapping reads and a new Envoy.
func TestMeterCountsClosed(t *testing.T) {
	t.Parallel()
	r, early := newMeterRig(), time.Now().Add(-time.Second)
	r.read(t, 100, time.Now())
	r.read(t, 107, time.Now())
	r.read(t, 105, early)
	r.read(t, 108, time.Now())
	const want = `source_service="client",destination_namespace="",destination_service="",port="",protocol="",dialled="(unknown)",reason="connection limit"} 10`
	if page := r.read(t, 2, time.Now()); !strings.Contains(page, want+"\n") {
		t.Errorf("no %s in:\n%s", want, page)
	}
}

// A namespace is forgotten with its last series.
func TestMeterForgetsNamespaces(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newMeterRig()
		r.refuse(0, 80, 1)
		r.refuse(1, 80, 1)
		r.read(t, 0, time.Now())
		time.Sleep(meterTimeout)
		r.read(t, 0, time.Now())
		if sizes := fmt.Sprint(r.handler.cfg.Meter.sizes); strings.Contains(sizes, "shop") {
			t.Errorf("the meter remembers %v", sizes)
		}
	})
}
