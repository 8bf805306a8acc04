package attach

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// publishTimeout limits one write to the registry. An unavailable backend keeps the last record and gets the next
// change.
const publishTimeout = 5 * time.Second

// publishEndpoint writes the pod's current record to the registry, even if ctx is canceled.
func (m *Manager) publishEndpoint(ctx context.Context, key model.AttachmentKey) {
	m.problems.WakeListenerCheck() // every change of a pod's state is published here
	m.mu.Lock()
	a, ok := m.pods[key]
	if !ok || a.phase == leaving || a.isNew() || !a.needsRecord() || a.keepsRecord(m.cfg.Workloads != nil) {
		m.mu.Unlock()
		return
	}
	if a.endingState() == model.Finished {
		pod, published := a.pod, a.generation > 0
		m.mu.Unlock()
		if published {
			m.withdrawEndpoint(ctx, pod)
		}
		return
	}
	a.generation = m.nextGeneration(a.generation)
	ep := m.buildEndpoint(a)
	m.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), publishTimeout)
	defer cancel()
	if err := m.cfg.Registry.Publish(ctx, ep); err != nil && !m.hasNewerGeneration(key, ep.Generation) {
		m.log.Error("cannot publish endpoint", "uid", ep.UID, "generation", ep.Generation, "error", err)
	}
}

// hasNewerGeneration reports whether a newer record of the pod has been built. If that record arrives first, the
// registry correctly rejects this generation.
func (m *Manager) hasNewerGeneration(key model.AttachmentKey, generation uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	a, ok := m.pods[key]
	return ok && a.generation > generation
}

// SetLocality sets the node's locality when it is learned or changes after startup, and republishes all records.
func (m *Manager) SetLocality(ctx context.Context, l model.Locality) {
	m.mu.Lock()
	if l == m.locality {
		m.mu.Unlock()
		return
	}
	m.locality = l
	var published []model.AttachmentKey
	for key, a := range m.pods {
		if a.generation > 0 {
			published = append(published, key)
		}
	}
	m.mu.Unlock()
	slices.SortFunc(published, model.AttachmentKey.Compare)
	for _, key := range published {
		m.publishEndpoint(ctx, key)
	}
}

// maxClockSkew is the furthest that a clock is assumed to have been ahead. A record with a later generation was edited
// by hand, and following it could leave no higher generations for the other pods.
const maxClockSkew = 10 * 365 * 24 * time.Hour

// Follow makes all future generations higher than generation, which an earlier process used for a record of this node.
// If the clock was stepped back since, the registry would otherwise reject every change to that record until the clock
// catches up.
func (m *Manager) Follow(generation uint64) {
	if generation > uint64(m.cfg.Now().Add(maxClockSkew).UnixNano()) {
		return
	}
	for {
		newest := m.maxGeneration.Load()
		if newest >= generation || m.maxGeneration.CompareAndSwap(newest, generation) {
			return
		}
	}
}

// nextGeneration returns a generation that increases across restarts without being stored. It follows the clock, but
// never decreases even if the clock does.
func (m *Manager) nextGeneration(last uint64) uint64 {
	for {
		newest := m.maxGeneration.Load()
		next := max(last+1, newest+1, uint64(m.cfg.Now().UnixNano()))
		if m.maxGeneration.CompareAndSwap(newest, next) {
			return next
		}
	}
}

// isNew reports whether the attachment has no record yet because its first ADD or adoption is in progress. A record
// would change three times in that phase while staying UNHEALTHY, and every change takes CPU time from the Envoy that
// is building the pod's listeners.
func (a *attachment) isNew() bool { return a.phase == attaching && a.generation == 0 }

// needsRecord reports whether the pod is published. A pod without ports gets its record when it starts to use the mesh
// for Kubernetes Services. It keeps the record afterward, because callers send no plaintext to a pod whose record has
// merely disappeared.
func (a *attachment) needsRecord() bool {
	return len(a.pod.Ports) > 0 || a.pod.HasRecord() && (a.announced || a.generation > 0)
}

// keepsRecord reports whether a stored pod's record must stay unchanged, because this process has not yet received the
// pod from the Kubernetes API or read its listen table. A finished pod needs no listen table.
func (a *attachment) keepsRecord(orchestrated bool) bool {
	return orchestrated && a.workload == nil || a.unread && a.endingState() != model.Finished
}

func (a *attachment) endingState() model.Ending { return endingOf(a.workload) }

// endingOf returns a pod's termination state, or Living if it is unknown.
func endingOf(w *model.Workload) model.Ending {
	if w == nil {
		return model.Living
	}
	return w.Ending
}

// portHealth returns the health of the pod's listening ports. In standalone mode a pod is always Ready. A pod with a
// deletion timestamp is DRAINING, whatever its probes report.
func (a *attachment) portHealth() model.Health {
	switch {
	case a.endingState() == model.Terminating && !failpoint("publish-draining"):
		return model.Draining
	case a.workload != nil && !a.workload.Ready && !failpoint("publish-unready"):
		return model.Unhealthy
	}
	return model.Healthy
}

// metadataOf returns the metadata of the pod's record: the subset keys, the meshes that may call it, its
// hostname and its listening flags, if it has them. Keys that exceed the record's limit are left out.
func metadataOf(p model.Pod, listeningFlags string) map[string]string {
	out := p.Metadata
	for _, own := range [][2]string{
		{model.ExportKey, strings.Join(p.ExportTo, ",")}, {model.HostnameKey, p.Hostname}, {model.ListeningKey, listeningFlags},
	} {
		if own[1] == "" || len(out) >= endpointv1.MaxMetadata {
			continue
		}
		with := map[string]string{own[0]: own[1]}
		maps.Copy(with, out)
		out = with
	}
	return out
}

// buildMetadata returns the metadata of the attachment's record. The caller holds mu.
func (a *attachment) buildMetadata() map[string]string {
	var forMeshName map[string]string
	if len(a.pod.Ports) > 0 {
		forMeshName = metadataOf(a.pod, a.listeningFlags())
	}
	// The key only serves a diagnosis, so it never displaces another key, including ServicesKey below.
	if owner := a.takeSnapshot().AccidentalOwner(); owner != "" && len(forMeshName) < endpointv1.MaxMetadata-1 {
		with := map[string]string{model.OwnerKey: limit.Cut(owner, endpointv1.MaxMetadataValue)}
		maps.Copy(with, forMeshName)
		forMeshName = with
	}
	if !a.announced {
		return forMeshName
	}
	out := map[string]string{model.ServicesKey: model.FormatClosedPorts(a.pod.Own(), a.state.Closed)}
	maps.Copy(out, forMeshName)
	if len(out) > endpointv1.MaxMetadata {
		// Drop a subset key, because callers would send plaintext without ServicesKey.
		delete(out, slices.Max(slices.Collect(maps.Keys(a.pod.Metadata))))
	}
	return out
}

// isReachable reports whether a connection through the mesh would reach the application on a port.
func (a *attachment) isReachable(number uint16) bool {
	return a.phase == attached && slices.Contains(a.state.Listening, number) && a.state.Inbound && !slices.Contains(a.unconfirmed, number)
}

// listeningFlags returns the value for model.ListeningKey. It is empty if the ports' health carries the same
// information, or if the pod has no hostname that could use it.
func (a *attachment) listeningFlags() string {
	if a.pod.Hostname == "" || a.portHealth() != model.Unhealthy {
		return ""
	}
	listening := make([]bool, len(a.pod.Ports))
	for i, p := range a.pod.Ports {
		listening[i] = a.isReachable(p.Number)
	}
	return model.ListeningFlags(listening)
}

// buildEndpoint builds the record of an attachment. A port is HEALTHY only if the pod is Ready, its listeners are
// confirmed, and both 15008 and the application are listening. The caller holds mu.
func (m *Manager) buildEndpoint(a *attachment) model.Endpoint {
	p := a.pod
	ep := model.Endpoint{
		UID:         p.Key.String(),
		Since:       p.Since,
		Generation:  a.generation,
		Service:     p.Service,
		Identity:    p.Identity,
		Addresses:   slices.Clone(p.Addresses),
		Default:     p.Default,
		Weight:      p.Weight,
		Locality:    m.locality,
		Metadata:    a.buildMetadata(),
		PodName:     p.Name,
		PodUID:      p.RecordUID(),
		Node:        m.cfg.Node,
		ContainerID: p.Key.ContainerID,
	}
	for _, pt := range p.Ports {
		st := model.PortStatus{Port: pt}
		if a.isReachable(pt.Number) {
			st.Health = a.portHealth()
		}
		ep.Ports = append(ep.Ports, st)
	}
	return ep
}

// withdrawEndpoint removes the pod's record from the registry, even if ctx is canceled.
func (m *Manager) withdrawEndpoint(ctx context.Context, pod model.Pod) {
	m.mu.Lock()
	var gen uint64
	if a, ok := m.pods[pod.Key]; ok {
		gen, a.generation = a.generation, 0
	}
	m.mu.Unlock()
	if gen == 0 && len(pod.Ports) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), publishTimeout)
	defer cancel()
	if err := m.cfg.Registry.Withdraw(ctx, pod.Key.String(), m.nextGeneration(gen)); err != nil {
		m.log.Error("cannot withdraw endpoint", "uid", pod.Key.String(), "error", err)
	}
}
