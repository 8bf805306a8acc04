package console

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A workload has one card and one page, although the metrics also count it under its Service and its ServiceAccount. The
// page, and a denied call, have the identity that a rule needs.
func TestOneName(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		r := reading.Reading{Node: "node1", Time: time.Unix(int64(10*n), 0)}
		r.Workloads = []reading.Workload{{Pod: "shop/web-1", ReportedName: "shop/web", Names: []string{"shop/web", "shop/site"}}}
		ports := []reading.Port{{Number: 80, Protocol: "http", Pods: 1, Ready: 1}}
		r.Services = []reading.Service{{Key: "shop/front", Ports: ports, Pods: []reading.Pod{{Name: "shop/web-1"}}}, {Key: "shop/db", Ports: ports}}
		for caller, service := range map[string]string{"shop/client": "shop/front", "shop/web": "shop/db"} {
			r.Calls = append(r.Calls, traffic.Call{Caller: caller, Service: service, Port: "80", Protocol: "http", Results: map[string]uint64{"200": n}})
		}
		r.Refusals = []traffic.Refusal{{Caller: "shop/site", Service: "shop/db", Port: "80", Reason: outcome.ReasonNotAllowed, Count: n}}
		r.Plaintext = []status.PlaintextCount{{Service: "shop/web", Port: 80, Admitted: 1}}
		return r
	}
	s := newTestServer(read(1), read(2))
	if _, body := getPage(t, s, "/"); strings.Count(body, "data-card=") != 3 || strings.Contains(body, "shop/site") {
		t.Errorf("want the cards client, web and db, and no ServiceAccount:\n%s", body)
	}
	for _, name := range []string{"web", "front", "site"} {
		checkText(t, s, "/service?name=shop/"+name, "web (front) ns/shop/sa/site", "Incoming calls", "Outgoing calls", "refused shop/web → shop/db:80")
	}
	checkText(t, s, "/refused", "shop/web ns/shop/sa/site shop/db:80")
}
