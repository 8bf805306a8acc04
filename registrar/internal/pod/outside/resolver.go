package outside

import (
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

const (
	// maxResponsesPerSecond limits the CPU time that a pod takes from the registrar. Further responses wait in the socket, and the
	// kernel drops those that do not fit.
	maxResponsesPerSecond = 200
	// responseUnit is the size from which a response counts as several, because it can have hundreds of records.
	responseUnit = 512
	// maxPacket fits the headers and the largest response that resolvers accept over UDP.
	maxPacket = 60 + 8 + 4096
)

// resolver learns hostnames from one pod's DNS responses. It is safe for concurrent use.
type resolver struct {
	sockets []*inbound.ResponseSocket
	node    *node
	closed  chan struct{}
	running sync.WaitGroup

	// mu is held from receiving a response until its names are stored, so that catchUp misses none.
	mu    sync.Mutex
	names nameCache
	// parsed counts the responses until periodEnd.
	parsed    int
	periodEnd time.Time
	// dropped is the sum of the sockets' counters at the last call of takeDropped.
	dropped uint32
}

func startResolver(netns string, n *node) (*resolver, error) {
	sockets, err := inbound.OpenResponseSockets(netns)
	if err != nil {
		return nil, err
	}
	r := &resolver{sockets: sockets, node: n, closed: make(chan struct{})}
	for _, s := range sockets {
		r.running.Go(func() { r.followSocket(s) })
	}
	return r, nil
}

// followSocket parses responses until close.
func (r *resolver) followSocket(s *inbound.ResponseSocket) {
	for s.Await() {
		if delay := r.readResponses(s); delay > 0 {
			select {
			case <-r.closed:
			case <-time.After(delay):
			}
		}
	}
}

// readResponses parses the queued responses. If it reaches the limit, it returns the time until it can continue.
func (r *resolver) readResponses(s *inbound.ResponseSocket) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	buffer := r.node.buffers.Get().(*[maxPacket]byte)
	defer r.node.buffers.Put(buffer)
	if now := time.Now(); !now.Before(r.periodEnd) {
		r.parsed, r.periodEnd = 0, now.Add(time.Second)
	}
	for r.parsed < maxResponsesPerSecond {
		message, ok := s.Receive(buffer[:])
		if !ok {
			return 0
		}
		r.parsed += 1 + len(message)/responseUnit
		parsed := parseResponse(message)
		externalName := r.confirmAlias(parsed)
		for _, address := range parsed.addresses {
			r.names.add(address, parsed.name, externalName)
		}
	}
	return time.Until(r.periodEnd)
}

// confirmAlias returns the response's alias if it comes from an ExternalName Service, and otherwise "". Any other CNAME, such as
// one to a CDN, says less about the destination than the name in the question.
func (r *resolver) confirmAlias(parsed response) string {
	service, ok := model.ParseServiceHost(parsed.name)
	if !ok || parsed.alias == "" {
		return ""
	}
	if host := strings.TrimSuffix(r.node.cfg.FindExternalName(service), "."); strings.EqualFold(host, parsed.alias) {
		return host
	}
	return ""
}

// catchUp parses the responses that have arrived, as far as the limit allows. A pod can connect before the goroutines wake up.
func (r *resolver) catchUp() {
	for _, s := range r.sockets {
		r.readResponses(s)
	}
}

// lookup returns the hostnames of an address, the latest last, and the real host behind the latest.
func (r *resolver) lookup(address netip.Addr) (names []string, externalName string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.names.lookup(address), r.names.findExternalName(address)
}

// takeDropped returns the number of responses that were dropped since its last call.
func (r *resolver) takeDropped() uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.dropped
	r.dropped = 0
	for _, s := range r.sockets {
		r.dropped += s.CountDropped()
	}
	return r.dropped - before
}

// close closes the sockets, which keep the pod's network namespace alive.
func (r *resolver) close() {
	for _, s := range r.sockets {
		s.Close()
	}
	close(r.closed)
	r.running.Wait()
}
