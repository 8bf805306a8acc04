package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/session"
)

// receiver is a Federation that counts what it does.
type receiver struct {
	config              federationv1alpha1.Config
	validated, received int
	// batches counts the calls of Receive.
	batches int
	// refusals is how many changes are still to be refused.
	refusals int
}

func (r *receiver) InForce() federationv1alpha1.Config          { return r.config }
func (r *receiver) Validate(federationv1alpha1.Config) error    { r.validated++; return nil }
func (r *receiver) SetConfig(c federationv1alpha1.Config) error { r.config = c; return nil }
func (r *receiver) Received(string) []string                    { return nil }
func (r *receiver) Receive(_ string, changes []session.Change) []error {
	r.received += len(changes)
	r.batches++
	errs := make([]error, len(changes))
	for i := range min(r.refusals, len(changes)) {
		errs[i] = status.Error(codes.PermissionDenied, "127.0.0.1 is a loopback address")
		r.refusals--
	}
	return errs
}

// newRelay returns a Relay of the peer mesh-b without an API server.
func newRelay(t *testing.T, to *receiver) *Relay {
	t.Helper()
	client, err := NewClient(&rest.Config{Host: "http://127.0.0.1:0"}, "portolan-system")
	if err != nil {
		t.Fatal(err)
	}
	relay := NewRelay(client, Settings{}, to, slog.New(slog.DiscardHandler))
	configured := newPeerObject("mesh-b", "mesh-b.example", 1)
	configured.Spec.Roots = "-----BEGIN CERTIFICATE-----"
	if err := relay.peers.objects.Add(configured); err != nil {
		t.Fatal(err)
	}
	return relay
}

// addService adds a service of mesh-b.
func (r *Relay) addService(t *testing.T, name string) {
	t.Helper()
	if err := r.services.Add(&v1alpha1.ImportedService{
		Name: "mesh-b." + name, ResourceVersion: "1",
		Spec: v1alpha1.ImportedServiceSpec{Peer: "mesh-b", ID: name, Service: runtime.RawExtension{Raw: []byte(`{}`)}},
	}); err != nil {
		t.Fatal(err)
	}
}

// A service that a registrar refuses is retried. The federator accepted it, so the cause may only be how this
// node resolves the ingress.
func TestRefusedServiceIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := &receiver{refusals: 1}
		relay := newRelay(t, to)
		relay.addService(t, "payments")
		ctx, cancel := context.WithTimeout(t.Context(), 4*refusedRetryInterval)
		defer cancel()
		relay.relayChanges(ctx)
		if to.received != 2 { // one retry, which is accepted
			t.Errorf("it came %d times, want 2", to.received)
		}
	})
}

// The services of a catalog arrive one by one. A registrar applies them in batches, and validates the
// configuration, which can itself list a thousand services, only once.
func TestRelayedCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := &receiver{}
		relay := newRelay(t, to)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go relay.relayChanges(ctx)
		const count = 1000
		for i := range count {
			relay.addService(t, fmt.Sprintf("service-%d", i))
			trySignal(relay.services.changed)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(minRelayInterval)
		synctest.Wait()
		if to.validated != 1 || to.received != count || to.batches > 10 {
			t.Errorf("the configuration was validated %d times, want once; %d services came in %d parts, want %d in few", to.validated, to.received, to.batches, count)
		}
	})
}
