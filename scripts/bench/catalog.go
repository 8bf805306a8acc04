package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
)

const (
	catalogServices = 1000
	// catalogMemoryTarget is the memory request of both the registrar and Envoy in registrar/deploy.
	catalogMemoryTarget = 128 << 20
)

func catalogServiceName(s int) string { return fmt.Sprintf("catalog-%d", s) }

// firstCatalog measures how a mesh imports many services in its first session with another mesh.
func firstCatalog(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	f, err := startFederation(ctx, r, 2)
	if err != nil {
		return nil, err
	}
	defer func() { err = f.close(ctx, err) }()
	ownerBefore, err := usageOf(ctx, f.Owner)
	if err != nil {
		return nil, err
	}
	// The first session begins when the owner has everything to send.
	if err := f.disconnect(ctx); err != nil {
		return nil, err
	}
	if err := f.offerMany(ctx); err != nil {
		return nil, err
	}
	before, err := usageOf(ctx, f.Consumer)
	if err != nil {
		return nil, err
	}
	if err := f.Import(ctx); err != nil {
		return nil, err
	}
	if err := pollUntil(ctx, time.Millisecond, func(context.Context) error { return f.checkSessions(1) }); err != nil {
		return nil, err
	}
	took, again, err := f.timeResolution(ctx)
	if err != nil {
		return nil, err
	}
	sessions, err := f.Owner.Accepted(sessionPort())
	if err != nil || len(sessions) != 1 {
		return nil, errors.Join(fmt.Errorf("there are %d sessions, want 1", len(sessions)), err)
	}
	after, err := usageOf(ctx, f.Consumer)
	if err != nil {
		return nil, err
	}
	ownerAfter, err := usageOf(ctx, f.Owner)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("first catalog of another mesh, %d services with 4 ports", catalogServices)
	return []measure.Figure{
		{
			OK: measure.Ratio(took, again) <= 5, What: what + ": session opened -> every name resolves",
			Measured: fmt.Sprintf("%.2fx (%s; %s of the registrar's CPU time), %d kB received and %d kB sent", measure.Ratio(took, again),
				measure.Millis(took), measure.Millis(after.cpu-before.cpu), sessions[0].Sent/1000, sessions[0].Received/1000),
			Compared: fmt.Sprintf("resolving every name again (%s)", measure.Millis(again)), Aim: "<= 5x",
		},
		memoryFigure(what+": resident memory in the mesh that calls them", before, after),
		memoryFigure(what+": resident memory in the mesh that exports them", ownerBefore, ownerAfter),
	}, nil
}

// usage is the resource usage of a node's processes.
type usage struct {
	// registrar and envoy are their resident memory, in bytes.
	registrar, envoy int64
	// cpu is the CPU time that the registrar has used so far.
	cpu time.Duration
}

func usageOf(ctx context.Context, m *meshes.Mesh) (u usage, err error) {
	processes, err := m.Processes(ctx)
	if err != nil {
		return usage{}, err
	}
	proc := m.Path("/proc")
	if u.registrar, err = measure.ResidentMemoryIn(proc, processes.Registrar); err != nil {
		return usage{}, err
	}
	if u.envoy, err = measure.ResidentMemoryIn(proc, processes.Envoy); err != nil {
		return usage{}, err
	}
	u.cpu, err = measure.CPUTimeIn(proc, processes.Registrar)
	return u, err
}

func memoryFigure(what string, before, after usage) measure.Figure {
	text := func(u usage) string {
		return fmt.Sprintf("registrar %d MB, Envoy %d MB", u.registrar>>20, u.envoy>>20)
	}
	return measure.Figure{
		OK: max(after.registrar, after.envoy) <= catalogMemoryTarget, What: what,
		Measured: text(after), Compared: "before: " + text(before), Aim: fmt.Sprintf("<= %d MB each", catalogMemoryTarget>>20),
	}
}

func sessionPort() uint16 { return netip.MustParseAddrPort(meshes.Sessions).Port() }

// checkSessions returns an error unless the owner has this number of sessions.
func (f *federation) checkSessions(want int) error {
	got, err := f.Owner.Accepted(sessionPort())
	if err == nil && len(got) != want {
		err = fmt.Errorf("there are %d sessions, want %d", len(got), want)
	}
	return err
}

// disconnect makes the consumer forget the owner.
func (f *federation) disconnect(ctx context.Context) error {
	if err := f.Consumer.Federate(federationv1alpha1.Config{}); err != nil {
		return err
	}
	return pollUntil(ctx, 100*time.Millisecond, func(context.Context) error { return f.checkSessions(0) })
}

// offerMany gives the owner many services with pods on other nodes, and waits until it offers them.
func (f *federation) offerMany(ctx context.Context) error {
	if err := f.Owner.StopRegistrar(ctx); err != nil {
		return err
	}
	records := make([]*endpointv1.ServiceEndpoint, catalogServices)
	exports := make([]federationv1alpha1.Export, catalogServices)
	for s := range records {
		records[s], exports[s] = otherNodesPod(f.Owner.Domain, catalogServiceName(s), s, 8080, 8081, 8082, 8083), exportOf(catalogServiceName(s))
	}
	if err := storeRecords(f.Owner.Path(stateFile), records); err != nil {
		return err
	}
	if err := f.Owner.StartRegistrar(ctx); err != nil {
		return err
	}
	if err := f.Export(ctx, exports...); err != nil {
		return err
	}
	return pollUntil(ctx, 500*time.Millisecond, func(ctx context.Context) error {
		text, err := f.Owner.Registrar(ctx, "federation", "offer", "mesh-b")
		if err != nil {
			return err
		}
		services, err := hamlettypes.ParseServices([]byte(text))
		if err == nil && len(services) != catalogServices {
			err = fmt.Errorf("%d services are offered, want %d", len(services), catalogServices)
		}
		return err
	})
}

// timeResolution returns the time until every name has resolved, and the time that the same lookups take afterward.
func (f *federation) timeResolution(ctx context.Context) (first, again time.Duration, err error) {
	begin := time.Now()
	if err := f.resolveAll(ctx); err != nil {
		return 0, 0, err
	}
	first = time.Since(begin)
	err = f.resolveAll(ctx)
	return first, time.Since(begin) - first, err
}

// resolveAll returns when the client has resolved the names of all services.
func (f *federation) resolveAll(ctx context.Context) error {
	for s := range catalogServices {
		err := pollUntil(ctx, 5*time.Millisecond, func(ctx context.Context) error {
			_, err := inNamespace(f.client.Netns(), func() (netip.Addr, error) { return lookupHost(ctx, f.importedName(catalogServiceName(s))) })
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
