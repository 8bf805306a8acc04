package publisher

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// startSimulated returns a publisher that runs without an Envoy in a synctest bubble, with a complete and
// empty registry.
func startSimulated(t *testing.T, configure ...func(*Config)) *fixture {
	t.Helper()
	f := newFixture(t, configure...)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = f.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	f.OnRegistry(registry.Event{Kind: registry.Complete})
	synctest.Wait()
	return f
}

// While the disk hangs, no change waits longer than saveTimeout, whether it arrives right after the save began or
// later.
func TestHangingDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := startSimulated(t)
		waiting := func(when string, want int) {
			t.Helper()
			synctest.Wait()
			f.mu.Lock()
			defer f.mu.Unlock()
			if got := len(f.pending); got != want {
				t.Errorf("%s: %d services have changes that are not applied, want %d", when, got, want)
			}
		}
		disk := make(chan struct{})
		f.saved.blockSaves(disk)
		f.upsertPod("a", "10.1.0.2", 8080, "8080")
		waiting("the save has begun", 1)
		f.upsertPod("b", "10.1.0.3", 8080, "8080 9090")
		waiting("a change soon after", 1)
		time.Sleep(saveTimeout)
		waiting("the disk is late", 0)
		f.upsertPod("c", "10.1.0.4", 8080, "8080 9090 9091")
		waiting("another change", 0)
		close(disk)
		synctest.Wait()
		if got := len(f.saved.entries[model.ServiceKey{Namespace: "default", Name: "payments"}].Ports); got != 3 {
			t.Errorf("%d ports are saved in the end, want 3", got)
		}
	})
}

// A pod that was programmed while a port was open for a moment does not keep it open.
func TestPortOpensForAMoment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := startSimulated(t)
		f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
		synctest.Wait()
		var pod []model.TCPPort
		f.ports.SyncPods(func() {
			if pod != nil {
				pod = f.TCPPorts()
				return
			}
			f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
			pod = f.TCPPorts()
			f.upsertPod("a", "10.1.0.2", 5432, "-5432=tcp")
		})
		f.upsertPod("a", "10.1.0.2", 5432, "-5432=tcp")
		time.Sleep(time.Second)
		synctest.Wait()
		if len(pod) == 0 || !pod[0].Closed {
			t.Errorf("the pod has ports %v, want them closed", pod)
		}
	})
}

// A new service publishes only its own names, however many services exist.
func TestNewServicePublishesOnlyItsNames(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := startSimulated(t)
		const services, spellings = 20, 2
		for i := range byte(services) {
			name := fmt.Sprint("service-", i)
			f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: name, Generation: 1, Endpoint: model.Endpoint{
				UID: name, Generation: 1, Service: model.ServiceKey{Namespace: "default", Name: name},
				Identity:  model.Identity{TrustDomain: domain, Namespace: "default", Account: name},
				Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 1, i, 2})}, Default: 8080, Weight: 1,
				Ports: []model.PortStatus{{Number: 8080, Health: model.Healthy}},
			}})
			f.names.waitFor(t, name+"."+domain)
		}
		synctest.Wait()
		if got, want := f.names.received, services*spellings; got != want || len(f.names.last) != want {
			t.Errorf("published %d names in all, of which %d remain, want %d and %[3]d", got, len(f.names.last), want)
		}
	})
}
