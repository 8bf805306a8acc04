package services

import (
	"fmt"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// watchSlices is like setSlices for slices that arrive from the API server.
func watchSlices(e *Engine, s ...model.EndpointSlice) {
	e.Apply(Batch{Slices: s, Received: time.Unix(1e9, 0)})
}

// A new pod without a record gets plaintext only after a consistent read has found none, or a record says that it stays out.
func TestNewEndpointIsConfirmed(t *testing.T) {
	t.Parallel()
	const at, ip = clusterIP + ":80", "10.1.0.1"
	confirm := func(records ...model.Endpoint) func(*Engine) {
		return func(e *Engine) { e.Confirm(e.ListUnconfirmed()["shop"], records) }
	}
	for name, tt := range map[string]struct {
		then     func(*Engine)
		backends []string
		want     model.Destination
	}{
		"no response":           {func(*Engine) {}, nil, model.Refused},
		"the slice changes":     {func(e *Engine) { watchSlices(e, newSlice("pay-1", newEndpoint("a", ip))) }, nil, model.Refused},
		"its record arrives":    {func(e *Engine) { e.SetRecord(newRecord("a", ip, "true")) }, []string{"a 10.1.0.1:8080 mtls"}, model.ToServiceTCP},
		"it stays out":          {func(e *Engine) { e.SetRecord(newRecord("a", ip, "")) }, []string{"a 10.1.0.1:8080 plaintext"}, model.NotCaptured},
		"the read finds it":     {confirm(newRecord("a", ip, "true")), nil, model.Refused},
		"the read finds others": {confirm(newRecord("b", ip, "true"), newRecord("a", ip, "")), []string{"a 10.1.0.1:8080 plaintext"}, model.NotCaptured},
		"the read was older": {func(e *Engine) {
			asked := e.ListUnconfirmed()["shop"]
			watchSlices(e, newSlice("pay-1", newEndpoint("b", ip)))
			e.Confirm(asked, nil)
		}, nil, model.Refused},
		"the registrar restarts": {func(e *Engine) {
			saved := e.TakeUnsaved()
			*e = *newEngine()
			e.Apply(saved)
			watchSlices(e, newSlice("pay-1", newEndpoint("a", ip)))
		}, nil, model.Refused},
	} {
		t.Run(name, func(t *testing.T) {
			e, want := newEngine(), destinations{}
			setServices(e, newService("pay", clusterIP))
			watchSlices(e, newSlice("pay-1", newEndpoint("a", ip)))
			tt.then(e)
			checkBackends(t, e, at, tt.backends...)
			if tt.want != model.NotCaptured {
				want[at] = tt.want
			}
			if tt.want == model.ToServiceTCP {
				want[ip+":0"] = model.ToPod
			}
			if tt.want == model.Refused {
				want[ip+":8080"] = model.Refused
			}
			checkDestinations(t, e, want)
		})
	}
}

// The wait for a new pod takes no calls from the others: pods from before the label, and a terminating pod that it replaces.
func TestUnconfirmedEndpointSparesOthers(t *testing.T) {
	t.Parallel()
	e := newEngine()
	e.SetLabeled(nil)
	setServices(e, newService("pay", clusterIP))
	old := newEndpoint("old", "10.1.0.1")
	watchSlices(e, newSlice("pay-1", old))
	e.SetLabeled([]string{"shop"})
	old.Ready, old.Terminating = false, true
	watchSlices(e, newSlice("pay-1", old, newEndpoint("new", "10.1.0.2")))
	checkBackends(t, e, clusterIP+":80", "old 10.1.0.1:8080 plaintext")
	e.Confirm(e.ListUnconfirmed()["shop"], nil)
	checkBackends(t, e, clusterIP+":80", "new 10.1.0.2:8080 plaintext")
	if got := e.ListUnconfirmed(); len(got) > 0 || e.HasUnconfirmed() {
		t.Errorf("still unconfirmed: %v", got)
	}
}

// New ports of Services and pods that started in the mesh count as new. Stored Services and pods that join later do not.
func TestNewDestinations(t *testing.T) {
	t.Parallel()
	e, pay := newEngine(), newService("pay", clusterIP)
	setServices(e, pay)
	pay.Ports = append(pay.Ports, model.ServicePort{Number: 81})
	e.Apply(Batch{Services: []model.KubeService{pay, newService("db", "10.96.0.2")}, Received: time.Unix(1e9, 0)})
	started := newRecord("a", "10.1.0.1", "true")
	started.Metadata[model.FromStartKey] = "true"
	e.SetRecord(newRecord("b", "10.1.0.2", "true"))
	for _, want := range []string{"[10.96.0.1:81 10.96.0.2:80 10.1.0.1:0]", "[]"} {
		e.SetRecord(started)
		if got := fmt.Sprint(e.TakeChanges().New); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// A new pod that is not Ready cannot get plaintext, so a Service of unmeshed pods stays with kube-proxy meanwhile.
func TestStartingPodCapturesNothing(t *testing.T) {
	t.Parallel()
	e, starting := newEngine(), newEndpoint("new", "10.1.0.2")
	starting.Ready, starting.Serving = false, false
	setServices(e, newService("pay", clusterIP))
	setSlices(e, newSlice("pay-1", newEndpoint("old", "10.1.0.1")))
	watchSlices(e, newSlice("pay-1", newEndpoint("old", "10.1.0.1"), starting))
	checkDestinations(t, e, destinations{})
}
