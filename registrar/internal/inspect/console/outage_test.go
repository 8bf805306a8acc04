package console

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// readWeb returns a reading of a port that gets one successful call each second, and has had this many failures.
func readWeb(second int64, failed uint64) reading.Reading {
	return reading.Reading{
		Node: "node1", Time: time.Unix(second, 0),
		Services:  []reading.Service{{Key: "shop/web", Names: []string{"web.shop.svc"}, Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 1, Ready: 1}}}},
		Workloads: []reading.Workload{{Pod: "shop/client-1", Names: []string{"shop/client"}}},
		Calls: []traffic.Call{{
			Caller: "shop/client", Service: "shop/web", Port: "80", Protocol: "http",
			Results: map[string]uint64{"200": uint64(second), "503": failed}, Failures: map[outcome.Failure]uint64{outcome.ServerError: failed},
		}},
	}
}

// The failures during a registrar's outage are not the last minute's, whether or not the console has noticed the outage.
func TestRegistrarRestart(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string][]reading.Reading{"noticed": {{Node: "node1", Problems: []string{"down"}}}, "between two readings": nil} {
		readings := append([]reading.Reading{readWeb(100, 0), readWeb(105, 0)}, outage...)
		for i, want := range []string{"Calls unknown Failed unknown", "Calls 1.0/s Failed 0"} {
			r := readWeb(150+5*int64(i), 400)
			if outage == nil {
				r.Started = time.Unix(149, 0)
			}
			readings = append(readings, r)
			if text := checkText(t, newTestServer(readings...), "/", want); strings.Contains(text, "attention") {
				t.Errorf("%s: reading %d shows the old failures:\n%s", name, i, text)
			}
		}
	}
}

// While a registrar hangs, the numbers look old. Afterward, the console reads as often as before.
func TestRegistrarHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var readings atomic.Int32
		s := NewServer(Source{
			Read: func(ctx context.Context) ([]reading.Reading, error) {
				if readings.Add(1) == 3 {
					select {
					case <-time.After(42 * time.Second):
					case <-ctx.Done():
					}
				}
				return []reading.Reading{readWeb(time.Now().Unix(), 0)}, nil
			},
			Outside: func(context.Context) ([]model.OutsideReport, error) { return nil, nil },
			Check:   func(context.Context) ([]check.Result, error) { return nil, nil },
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.Run(ctx)
		time.Sleep(firstPollDelay + pollInterval + 12*time.Second)
		checkText(t, s, "/", "These numbers are from")
		time.Sleep(30*time.Second + 2*pollInterval + time.Second)
		if text := checkText(t, s, "/", "Calls 1.0/s"); readings.Load() != 5 || strings.Contains(text, "These numbers") {
			t.Errorf("11 seconds after the hang, there were %d readings, want 5:\n%s", readings.Load(), text)
		}
	})
}

// Without any response, the page says how old its counts are, and its sparklines end in a gap that grows.
func TestStaleCounts(t *testing.T) {
	t.Parallel()
	for _, err := range []error{nil, errors.New("no API server")} {
		synctest.Test(t, func(t *testing.T) {
			s, m := NewServer(Source{}), new(reading.Mesh)
			m.Add([]reading.Reading{readWeb(100, 0)}, nil)
			m.Add([]reading.Reading{readWeb(200, 0)}, nil)
			time.Sleep(traffic.RateWindow)
			m.Add([]reading.Reading{{Node: "node1", Problems: []string{"down"}}}, err)
			s.updateView(m)
			checkText(t, s, "/", "These numbers are from "+time.Unix(200, 0).Format(time.TimeOnly))
			if _, body := getPage(t, s, "/"); !strings.Contains(body, `class="scaled old"`) || !strings.Contains(body, " 75 0h0") {
				t.Errorf("the sparklines look current:\n%s", body)
			}
		})
	}
}

// The row of a port that is down leads to the explanation of a call, even if the clients have backed off.
func TestDownLeadsToExplanation(t *testing.T) {
	t.Parallel()
	for _, failed := range []uint64{0, 50} {
		before, after := readWeb(100, 0), readWeb(110, 0)
		after.Services[0].Ports[0].Ready = 0
		after.Calls[0].Results, after.Calls[0].Failures = map[string]uint64{"200": 100, "503": failed}, map[outcome.Failure]uint64{outcome.NoReadyPod: failed}
		s := newTestServer(before, after)
		checkText(t, s, "/", "no ready pod 0 of 1 pod Explain")
		if got := s.view.Load().attention[0].URL; got != "/explain?caller=shop%2Fclient&port=80&service=shop%2Fweb" {
			t.Errorf("with %d failures, the row leads to %s", failed, got)
		}
	}
}

// Open raw TCP connections have no rate of calls. The tiles, the map and the tables show their number and their bytes.
func TestOpenRawTCP(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		r := readWeb(int64(10*n), 0)
		r.Services[0].Ports[0].Protocol = "tcp"
		r.Services[0].Pods = []reading.Pod{{Name: "shop/web-1", Ports: []reading.PodPort{{Number: 80, Health: "healthy"}}}}
		r.Workloads = append(r.Workloads, reading.Workload{Pod: "shop/web-1"})
		r.Calls = []traffic.Call{{Caller: "shop/client", Service: "shop/web", Port: "80", Protocol: "tcp", Open: 4, Bytes: new(12_000 * n)}}
		r.OpenByPod = []traffic.Call{{Service: "shop/web-1", Port: "80", Protocol: "tcp", Open: 3, Bytes: new(9000 * n)}}
		return r
	}
	text := checkText(t, newTestServer(read(1), read(2)), "/service?name=shop/web",
		"Calls - 4 open · 1.2 kB/s Failed -", "1/1 1 - 4 open · 1.2 kB/s - - -", "80 healthy - 3 open · 900 B/s")
	if strings.Contains(text, " 0/s") {
		t.Errorf("the page claims that there are no calls:\n%s", text)
	}
}
