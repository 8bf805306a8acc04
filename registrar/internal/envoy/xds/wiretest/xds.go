package wiretest

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	clusterservicev3 "github.com/envoyproxy/go-control-plane/envoy/service/cluster/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	xdsresource "github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/rtds"
	"github.com/portolan-mesh/portolan/registrar/internal/host/sendbuffer"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// The types that the server knows, in the order in which it sends them.
const (
	typePrefix    = "type.googleapis.com/envoy."
	TypeCluster   = typePrefix + "config.cluster.v3.Cluster"
	TypeEndpoint  = typePrefix + "config.endpoint.v3.ClusterLoadAssignment"
	TypeSecret    = typePrefix + "extensions.transport_sockets.tls.v3.Secret"
	TypeExtension = typePrefix + "config.core.v3.TypedExtensionConfig"
	TypeListener  = typePrefix + "config.listener.v3.Listener"
	TypeRoute     = typePrefix + "config.route.v3.RouteConfiguration"
)

// XDS is a delta xDS server that behaves like the registrar's: it serves ADS, delta CDS for on-demand
// clusters, and the access log service. It serves only the resources that the test sets.
type XDS struct {
	// Socket is the path of its socket.
	Socket string
	// Runtime is the layer that selects records. At first it selects none.
	Runtime *rtds.Layer
	// Kernel adapts the resources that are set later. At first it only gives the sockets their send buffers on this machine.
	Kernel xdsresource.Kernel

	tb     testing.TB
	server *grpc.Server
	served chan struct{}

	mu       sync.Mutex // guards everything below and every stream's state
	sets     map[string]map[string]*resource
	onDemand map[string]*resource
	streams  map[*stream]bool
	asked    map[string]int
	opened   int // DeltaClusters streams ever opened
	unknown  func(name string) *clusterv3.Cluster
	withheld map[string]bool
	nacks    []string
	logs     []*alsv3.StreamAccessLogsMessage
}

// resource is one version of one resource.
type resource struct {
	body    *anypb.Any
	version string
}

// NewXDS starts the server. It stops when the test finishes, and fails the test if Envoy rejected a resource
// and the test did not read that rejection with NACKs.
func NewXDS(tb testing.TB) *XDS {
	tb.Helper()
	x := &XDS{
		Socket:   filepath.Join(tb.TempDir(), "xds.sock"),
		Runtime:  rtds.NewLayer(),
		Kernel:   xdsresource.Kernel{NeedsForcedBuffer: sendbuffer.Probe(xdsresource.SendBuffer) == sendbuffer.Forced},
		tb:       tb,
		sets:     make(map[string]map[string]*resource),
		onDemand: make(map[string]*resource),
		streams:  make(map[*stream]bool),
		asked:    make(map[string]int),
		withheld: make(map[string]bool),
	}
	if err := x.Runtime.Set(xdsresource.RecordsRuntime(record.Selection{})); err != nil {
		tb.Fatal(err)
	}
	x.Restart()
	tb.Cleanup(func() {
		x.Stop()
		for _, nack := range x.NACKs() {
			tb.Errorf("Envoy rejected: %s", nack)
		}
	})
	return x
}

// Restart serves on the socket again after Stop, with the same resources.
func (x *XDS) Restart() {
	x.tb.Helper()
	var config net.ListenConfig
	l, err := config.Listen(context.Background(), "unix", x.Socket)
	if err != nil {
		x.tb.Fatal(err)
	}
	x.server = grpc.NewServer(grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}))
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(x.server, adsServer{x: x})
	clusterservicev3.RegisterClusterDiscoveryServiceServer(x.server, cdsServer{x: x})
	alsv3.RegisterAccessLogServiceServer(x.server, logServer{x: x})
	x.Runtime.Register(x.server, nil)
	x.served = make(chan struct{})
	go func() { defer close(x.served); _ = x.server.Serve(l) }()
}

// Stop closes all streams and removes the socket.
func (x *XDS) Stop() {
	x.server.Stop()
	<-x.served
}

// Set adds or replaces resources of the aggregated stream.
func (x *XDS) Set(messages ...proto.Message) {
	x.tb.Helper()
	x.applyChange(func() {
		for _, m := range messages {
			r := x.wrapResource(m)
			if x.sets[r.body.GetTypeUrl()] == nil {
				x.sets[r.body.GetTypeUrl()] = make(map[string]*resource)
			}
			x.sets[r.body.GetTypeUrl()][Name(m)] = r
		}
	})
}

// Remove removes resources from the aggregated stream.
func (x *XDS) Remove(typeURL string, names ...string) {
	x.applyChange(func() {
		for _, name := range names {
			delete(x.sets[typeURL], name)
		}
	})
}

// SetOnDemand adds or replaces clusters that are sent only when Envoy requests them.
func (x *XDS) SetOnDemand(clusters ...*clusterv3.Cluster) {
	x.tb.Helper()
	x.applyChange(func() {
		for _, c := range clusters {
			x.onDemand[c.GetName()] = x.wrapResource(c)
		}
	})
}

// Unknown sets the builder for on-demand names without a cluster. By default, the server reports that the name
// does not exist.
func (x *XDS) Unknown(f func(name string) *clusterv3.Cluster) {
	x.applyChange(func() { x.unknown = f })
}

// Withhold makes the server send neither a resource nor a removal for a name on the aggregated stream that is
// not set. By default, the server reports that the name does not exist.
func (x *XDS) Withhold(name string) {
	x.applyChange(func() { x.withheld[name] = true })
}

// Asked returns how often Envoy requested each on-demand cluster.
func (x *XDS) Asked() map[string]int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.asked)
}

// OnDemandStreams returns how many delta CDS streams are open, and how many have
// been opened in total.
func (x *XDS) OnDemandStreams() (open, opened int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for s := range x.streams {
		if s.onDemand {
			open++
		}
	}
	return open, x.opened
}

// NACKs returns Envoy's rejections and clears them.
func (x *XDS) NACKs() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	out := x.nacks
	x.nacks = nil
	return out
}

// Sync waits until Envoy has acknowledged everything. A cluster that is warming
// and a listener that waits for a secret are not acknowledged yet.
func (x *XDS) Sync() {
	x.tb.Helper()
	waiting := ""
	defer func() {
		if waiting != "" {
			x.tb.Logf("xDS waits for: %s", waiting)
		}
	}()
	Eventually(x.tb, "Envoy acknowledges everything", func() bool {
		waiting = x.describeUnacked()
		return waiting == ""
	})
}

// describeUnacked describes what is not acknowledged; it is empty if everything is.
func (x *XDS) describeUnacked() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	connected := false
	for s := range x.streams {
		connected = connected || !s.onDemand
		for typeURL, sub := range s.subs {
			switch u := x.pendingUpdate(s, typeURL); {
			case sub.nonce != "":
				return fmt.Sprintf("acknowledgement of %s %v", sub.nonce, sub.inFlight)
			case !u.isEmpty():
				return fmt.Sprintf("sending of %s: %d and %v", shortType(typeURL), len(u.add), u.remove)
			}
		}
		if !s.onDemand && (s.subs[TypeCluster] == nil || s.subs[TypeListener] == nil) {
			return "the first requests"
		}
	}
	if !connected {
		return "a stream"
	}
	return ""
}

func (x *XDS) applyChange(f func()) {
	x.mu.Lock()
	f()
	x.mu.Unlock()
	x.wakeAll()
}

func (x *XDS) wakeAll() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for s := range x.streams {
		s.wake()
	}
}

func (x *XDS) wrapResource(m proto.Message) *resource {
	x.tb.Helper()
	x.Kernel.Adapt(m)
	body := new(anypb.Any)
	if err := anypb.MarshalFrom(body, m, proto.MarshalOptions{Deterministic: true}); err != nil {
		x.tb.Fatal(err)
	}
	sum := sha256.Sum256(body.GetValue())
	return &resource{body: body, version: hex.EncodeToString(sum[:8])}
}

// Name returns the name by which Envoy knows a resource.
func Name(m proto.Message) string {
	switch m := m.(type) {
	case interface{ GetClusterName() string }:
		return m.GetClusterName()
	case interface{ GetName() string }:
		return m.GetName()
	}
	panic(fmt.Sprintf("wiretest: %T has no name", m))
}

type adsServer struct {
	discoveryv3.UnimplementedAggregatedDiscoveryServiceServer
	x *XDS
}

func (s adsServer) DeltaAggregatedResources(stream discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	return s.x.serveStream(stream, false)
}

type cdsServer struct {
	clusterservicev3.UnimplementedClusterDiscoveryServiceServer
	x *XDS
}

func (s cdsServer) DeltaClusters(stream clusterservicev3.ClusterDiscoveryService_DeltaClustersServer) error {
	return s.x.serveStream(stream, true)
}

// sortedKeys returns the sorted keys of a set.
func sortedKeys[V any](set map[string]V) []string {
	out := make([]string, 0, len(set))
	for name := range set {
		out = append(out, name)
	}
	slices.Sort(out)
	return out
}

func shortType(typeURL string) string {
	return typeURL[strings.LastIndexByte(typeURL, '.')+1:]
}
