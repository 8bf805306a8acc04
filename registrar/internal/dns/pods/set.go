package pods

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxOpening limits how many namespaces are entered concurrently, because each needs a dedicated thread.
const maxOpening = 8

// Config configures a Set. All fields are required.
type Config struct {
	// Responder decides how to handle queries.
	Responder Responder
	// NewForwarder returns one pod's forwarder, which looks up names outside the mesh.
	NewForwarder func(forward.DialFunc) Forwarder
	// Limiter limits concurrent upstream lookups.
	Limiter *forward.Limiter
	// Upstreams returns the resolvers for pods that specify none.
	Upstreams func() []netip.AddrPort
	// OpenAlive opens the capture of port 53 in the namespace at a path.
	OpenAlive func(netns string) (Alive, error)
	// OnChange is called for every pod whose status has changed. It must not block, and
	// must not call the set.
	OnChange func(model.AttachmentKey)
	// Metrics counts queries, connections and sockets.
	Metrics *Metrics
	// Log receives errors that are not reported otherwise.
	Log *slog.Logger
	// Port is the port to listen on at each pod's loopback addresses.
	Port uint16
	// Mark is the socket mark that exempts forwarded queries from the capture.
	Mark uint32
	// EnsureZone keeps the queries with Mark apart from the application's in the conntrack table of a network namespace.
	// It may be nil.
	EnsureZone func(netns string) error
}

// Set holds the pods in which DNS is served. Apply and Close must not be called concurrently; Status may be
// called from any goroutine.
type Set struct {
	cfg     Config
	opening chan struct{}

	mu   sync.Mutex
	pods map[model.AttachmentKey]*pod
}

// New returns an empty set.
func New(cfg Config) *Set {
	return &Set{cfg: cfg, opening: make(chan struct{}, maxOpening), pods: map[model.AttachmentKey]*pod{}}
}

// Apply removes the pods in remove, and adds or updates the pods in set. It returns when the removed pods'
// sockets are closed and the other pods' sockets have opened or failed to open. Failures are retried as long
// as the pod is in the set. Canceling ctx stops neither the retries nor this call.
func (s *Set) Apply(ctx context.Context, remove []model.AttachmentKey, set []table.Pod) {
	var ending []*pod
	for _, k := range remove {
		if p := s.removePod(k); p != nil {
			p.cancel(errRemoved)
			ending = append(ending, p)
		}
	}
	for _, conf := range set {
		if p := s.updateOrRemovePod(conf); p != nil {
			p.cancel(errRemoved)
			ending = append(ending, p)
		}
	}
	for _, p := range ending {
		<-p.done
	}
	var starting []*pod
	for _, conf := range set {
		starting = append(starting, s.ensurePod(ctx, conf))
	}
	for _, p := range starting {
		<-p.tried
	}
}

// removePod removes a pod from the set.
func (s *Set) removePod(k model.AttachmentKey) *pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pods[k]
	delete(s.pods, k)
	return p
}

// updateOrRemovePod removes and returns the pod if its sockets no longer match conf. Otherwise it only
// updates the pod's configuration.
func (s *Set) updateOrRemovePod(conf table.Pod) *pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pods[conf.Key]
	if p == nil {
		return nil
	}
	old := p.currentConfig()
	if old.Netns != conf.Netns || old.Disabled != conf.Disabled {
		delete(s.pods, conf.Key)
		return p
	}
	p.setConfig(conf)
	return nil
}

// ensurePod returns the pod, and starts it if it is new.
func (s *Set) ensurePod(ctx context.Context, conf table.Pod) *pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.pods[conf.Key]; p != nil {
		return p
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	p := &pod{set: s, cancel: cancel, done: make(chan struct{}), tried: make(chan struct{}), conf: conf}
	s.pods[conf.Key] = p
	if conf.Disabled {
		p.status = Status{State: Disabled}
		close(p.tried)
		close(p.done)
		cancel(errRemoved)
		return p
	}
	go p.run(ctx)
	return p
}

// sharesNetns reports whether another interface of the pod is served. The capture applies to the whole
// network namespace.
func (s *Set) sharesNetns(k model.AttachmentKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for other, p := range s.pods {
		if other != k && other.ContainerID == k.ContainerID && !p.currentConfig().Disabled {
			return true
		}
	}
	return false
}

// Status returns a pod's status, or false if the pod is not in the set.
func (s *Set) Status(k model.AttachmentKey) (Status, bool) {
	s.mu.Lock()
	p := s.pods[k]
	s.mu.Unlock()
	if p == nil {
		return Status{}, false
	}
	return p.currentStatus(), true
}

// Close stops all pods gracefully and concurrently. It first withdraws the capture, so that names resolve
// without mesh DNS, and closes the sockets after running lookups have had a moment to finish.
func (s *Set) Close() { s.stopAll(errStopping) }

// HandOver is like Close, for when a successor process already serves the pods. The successor receives the
// new queries and keeps the capture alive.
func (s *Set) HandOver() { s.stopAll(errHandedOver) }

func (s *Set) stopAll(cause error) {
	s.mu.Lock()
	ending := make([]*pod, 0, len(s.pods))
	for _, p := range s.pods {
		ending = append(ending, p)
	}
	clear(s.pods)
	s.mu.Unlock()
	for _, p := range ending {
		p.cancel(cause)
	}
	for _, p := range ending {
		<-p.done
	}
}

// openPodSockets opens the sockets of a pod, a few pods at a time.
func (s *Set) openPodSockets(ctx context.Context, conf table.Pod) (*sockets, error) {
	select {
	case s.opening <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-s.opening }()
	return openSockets(ctx, conf.Netns, listenAddresses(s.cfg.Port), s.cfg.Mark)
}

// newService returns the service of a pod.
func (s *Set) newService(p *pod, d *dialer) *service {
	z := &zone{ensure: s.cfg.EnsureZone, netns: p.currentConfig().Netns, log: s.cfg.Log}
	dial := func(ctx context.Context, network string, server netip.AddrPort) (net.Conn, error) {
		if needsNode(p.currentConfig(), server.Addr().Unmap()) || !z.isReady() {
			return forward.DialFromNode(ctx, network, server)
		}
		return d.dial(ctx, network, server)
	}
	return &service{
		responder: s.cfg.Responder, forwarder: s.cfg.NewForwarder(dial), share: s.cfg.Limiter.Share(),
		relay:   &relay{origins: &originFinder{dialer: d, log: s.cfg.Log}, dialer: d, zone: z, share: s.cfg.Limiter.Share()},
		metrics: s.cfg.Metrics, log: s.cfg.Log, pod: p.currentConfig, upstreams: s.cfg.Upstreams,
	}
}

// needsNode reports whether only the node can reach a resolver: on its loopback, as with systemd-resolved, on
// one of its links, or in an IP family that the pod lacks. A pod cannot choose such a resolver. The registrar
// omits a pod's loopback and link-local nameservers, and the family matters only for the node's resolvers.
func needsNode(pod table.Pod, server netip.Addr) bool {
	if server.IsLoopback() || server.Is6() && server.IsLinkLocalUnicast() {
		return true
	}
	return len(pod.Upstreams) == 0 && (server.Is4() && pod.IPv6Only || server.Is6() && !pod.IPv6)
}
