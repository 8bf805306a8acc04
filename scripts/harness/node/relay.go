package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	xdsPath   = runDir + "/xds/xds.sock"
	relayPath = envoyDir + "/relay.sock"
	// inboundPort is the port of a pod's inbound mesh listener.
	inboundPort = 15008

	clusterType    = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
	assignmentType = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"

	// relayPrefix is the prefix of nonces and versions of the relay's own responses.
	relayPrefix = "relay-"
	// maxMessage is the largest message that the relay forwards, in bytes.
	maxMessage = 64 << 20
	// minPingInterval is the minimum interval between Envoy's keepalive pings.
	minPingInterval = 5 * time.Second
	// redialDelay is the maximum delay before an unavailable registrar is dialed again.
	redialDelay = 100 * time.Millisecond
)

// Relay is a proxy between the node's Envoy and the registrar that makes Envoy's
// configuration of chosen services stale: it forwards every delta stream and
// replaces the resources that a test has chosen. Other resources, and other
// clients of the registrar, are not affected. Safe for concurrent use.
type Relay struct {
	server   *grpc.Server
	upstream *grpc.ClientConn

	mu      sync.Mutex
	streams []*relayStream          // guarded by mu; Envoy's open streams
	pinned  map[string][]netip.Addr // guarded by mu; replaced load assignments
	admits  map[string][]string     // guarded by mu; SPIFFE IDs by cluster
	pushes  int                     // guarded by mu; numbers the nonces
	delay   time.Duration           // guarded by mu; the delay of each response to Envoy
	severed bool                    // guarded by mu; Envoy's aggregated stream is refused
}

// relayStream is one of Envoy's streams.
type relayStream struct {
	grpc.ServerStream

	method  string
	cancel  context.CancelFunc
	sending sync.Mutex // held while a message is sent to Envoy
	// assignments are the registrar's latest load assignments, guarded by Relay.mu.
	assignments map[string]*discoveryv3.Resource
	// acks are the channels for the results of pushes, by nonce; guarded by Relay.mu.
	acks map[string]chan<- error
}

// startRelay listens on relayPath.
func startRelay() (*Relay, error) {
	if err := os.MkdirAll(envoyDir, 0o755); err != nil {
		return nil, fmt.Errorf("create %s: %w", envoyDir, err)
	}
	upstream, err := grpc.NewClient("unix://"+xdsPath, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: redialDelay, Multiplier: 1, MaxDelay: redialDelay}, MinConnectTimeout: time.Second,
		}))
	if err != nil {
		return nil, fmt.Errorf("relay: %w", err)
	}
	listener, err := net.Listen("unix", relayPath) //nolint:noctx // binds immediately
	if err != nil {
		return nil, errors.Join(fmt.Errorf("relay: %w", err), upstream.Close())
	}
	r := &Relay{upstream: upstream, pinned: map[string][]netip.Addr{}, admits: map[string][]string{}}
	// Allow Envoy's keepalive, as the registrar does.
	r.server = grpc.NewServer(grpc.UnknownServiceHandler(r.handleStream), grpc.MaxRecvMsgSize(maxMessage),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPingInterval, PermitWithoutStream: true}))
	go func() { _ = r.server.Serve(listener) }() // returns at close; Envoy logs an error if it still needs the relay
	return r, nil
}

func (r *Relay) close() error {
	r.server.Stop()
	if err := r.upstream.Close(); err != nil {
		return fmt.Errorf("relay: %w", err)
	}
	return nil
}

// Assign overrides the endpoints of a cluster with the given pod IPs, all healthy, until Follow is called. It
// returns when Envoy has accepted them. If Envoy does not have the cluster yet, the override applies when the
// cluster is sent.
func (r *Relay) Assign(ctx context.Context, cluster string, pods ...netip.Addr) error {
	r.mu.Lock()
	r.pinned[cluster] = pods
	r.mu.Unlock()
	return r.pushAssignment(ctx, cluster)
}

// Follow restores the registrar's endpoints of a cluster, and returns when Envoy
// has accepted them.
func (r *Relay) Follow(ctx context.Context, cluster string) error {
	r.mu.Lock()
	delete(r.pinned, cluster)
	r.mu.Unlock()
	return r.pushAssignment(ctx, cluster)
}

// Admit makes a cluster also accept servers with this SPIFFE ID, as if pods of the
// service had used that account. It affects only later responses, so call it
// before Envoy asks for the cluster.
func (r *Relay) Admit(cluster, spiffe string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.admits[cluster] = append(r.admits[cluster], spiffe)
}

// Delay delays every response of the registrar, one after the other on each
// stream. This simulates a distant or busy Envoy, and makes the time between two
// responses long enough to observe.
func (r *Relay) Delay(late time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delay = late
}

// Sever closes Envoy's aggregated stream and rejects new attempts until Restore is called. This simulates an
// aggregated stream that connects much later than the stream of on-demand clusters, so that a cluster received in
// between has no load assignment.
func (r *Relay) Sever() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.severed = true
	for _, s := range r.streams {
		if s.isAggregated() {
			s.cancel()
		}
	}
}

// Restore lets Envoy connect its aggregated stream again.
func (r *Relay) Restore() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.severed = false
}

// isAggregated reports whether this is the aggregated stream, which has everything
// except on-demand clusters.
func (s *relayStream) isAggregated() bool {
	return s.method == discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResources_FullMethodName
}

// pushAssignment sends a cluster's load assignment on every stream that has it.
func (r *Relay) pushAssignment(ctx context.Context, cluster string) error {
	type sent struct {
		stream *relayStream
		resp   *discoveryv3.DeltaDiscoveryResponse
	}
	var out []sent
	r.mu.Lock()
	acks := make(chan error, len(r.streams)) // buffered, so that no sender blocks
	for _, s := range r.streams {
		latest := s.assignments[cluster]
		if latest == nil {
			continue
		}
		r.pushes++
		mark := relayPrefix + strconv.Itoa(r.pushes)
		resource := &discoveryv3.Resource{Name: cluster, Version: mark, Resource: latest.GetResource()}
		if err := r.overrideResource(assignmentType, resource); err != nil {
			r.mu.Unlock()
			return err
		}
		s.acks[mark] = acks
		out = append(out, sent{s, &discoveryv3.DeltaDiscoveryResponse{
			TypeUrl: assignmentType, Nonce: mark, Resources: []*discoveryv3.Resource{resource},
		}})
	}
	r.mu.Unlock()
	for _, o := range out {
		if err := o.stream.send(o.resp); err != nil {
			return fmt.Errorf("relay: send %s: %w", cluster, err)
		}
	}
	for range out {
		select {
		case err := <-acks:
			if err != nil {
				return fmt.Errorf("relay: Envoy rejects %s: %w", cluster, err)
			}
		case <-ctx.Done():
			return fmt.Errorf("relay: wait until Envoy has %s: %w", cluster, ctx.Err())
		}
	}
	return nil
}

// handleStream handles one of Envoy's streams, of any method: all use the delta messages.
func (r *Relay) handleStream(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	if !strings.Contains(method, "/Delta") {
		return status.Errorf(codes.Unimplemented, "%s: the relay passes delta streams only", method)
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	s := &relayStream{
		ServerStream: stream, method: method, cancel: cancel,
		assignments: map[string]*discoveryv3.Resource{}, acks: map[string]chan<- error{},
	}
	if !r.addStream(s) {
		return status.Errorf(codes.Unavailable, "%s: a test has severed it", method)
	}
	defer r.removeStream(s)
	up, err := r.upstream.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}

	go func() {
		_ = r.passRequests(s, up) // when Envoy closes its stream, close the upstream too
		cancel()
	}()
	return r.passResponses(s, up)
}

// addStream adds a stream, and reports whether it may be forwarded.
func (r *Relay) addStream(s *relayStream) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.severed && s.isAggregated() {
		return false
	}
	r.streams = append(r.streams, s)
	return true
}

func (r *Relay) removeStream(s *relayStream) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.streams = slices.DeleteFunc(r.streams, func(other *relayStream) bool { return other == s })
	for _, ack := range s.acks {
		ack <- errors.New("the stream ended")
	}
}

func (r *Relay) passRequests(s *relayStream, up grpc.ClientStream) error {
	for {
		var req discoveryv3.DeltaDiscoveryRequest
		if err := s.RecvMsg(&req); err != nil {
			return err
		}
		if r.handleOwnAck(s, &req) {
			if len(req.GetResourceNamesSubscribe())+len(req.GetResourceNamesUnsubscribe()) == 0 {
				continue
			}
			req.ResponseNonce, req.ErrorDetail = "", nil
		}
		if err := up.SendMsg(&req); err != nil {
			return err
		}
	}
}

// handleOwnAck reports whether the request answers one of the relay's own responses.
func (r *Relay) handleOwnAck(s *relayStream, req *discoveryv3.DeltaDiscoveryRequest) bool {
	if !strings.HasPrefix(req.GetResponseNonce(), relayPrefix) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if ack, ok := s.acks[req.GetResponseNonce()]; ok {
		delete(s.acks, req.GetResponseNonce())
		if req.GetErrorDetail() != nil {
			ack <- errors.New(req.GetErrorDetail().GetMessage())
		} else {
			ack <- nil
		}
	}
	return true
}

func (r *Relay) passResponses(s *relayStream, up grpc.ClientStream) error {
	for {
		var resp discoveryv3.DeltaDiscoveryResponse
		if err := up.RecvMsg(&resp); err != nil {
			return err
		}
		if err := r.delayResponse(s.Context()); err != nil {
			return err
		}
		// One lock for the whole response, so that a later push uses its content.
		r.mu.Lock()
		for _, name := range resp.GetRemovedResources() {
			if resp.GetTypeUrl() == assignmentType {
				delete(s.assignments, name)
			}
		}
		for _, resource := range resp.GetResources() {
			if resp.GetTypeUrl() == assignmentType {
				s.assignments[resource.GetName()] = &discoveryv3.Resource{Resource: resource.GetResource()}
			}
			if err := r.overrideResource(resp.GetTypeUrl(), resource); err != nil {
				r.mu.Unlock()
				return err
			}
		}
		r.mu.Unlock()
		if err := s.send(&resp); err != nil {
			return err
		}
	}
}

// delayResponse waits for the delay of one response.
func (r *Relay) delayResponse(ctx context.Context) error {
	r.mu.Lock()
	late := r.delay
	r.mu.Unlock()
	select {
	case <-time.After(late):
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

func (s *relayStream) send(resp *discoveryv3.DeltaDiscoveryResponse) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	return s.SendMsg(resp)
}

// overrideResource replaces a resource's content with the one that a test has chosen. The
// caller holds r.mu.
func (r *Relay) overrideResource(typeURL string, resource *discoveryv3.Resource) error {
	switch typeURL {
	case assignmentType:
		if pods, ok := r.pinned[resource.GetName()]; ok {
			return packResource(resource, loadAssignment(resource.GetName(), pods))
		}
	case clusterType:
		if ids := r.admits[resource.GetName()]; len(ids) > 0 {
			return addAllowedIDs(resource, ids)
		}
	}
	return nil
}

func loadAssignment(cluster string, pods []netip.Addr) *endpointv3.ClusterLoadAssignment {
	group := &endpointv3.LocalityLbEndpoints{}
	for _, ip := range pods {
		group.LbEndpoints = append(group.LbEndpoints, &endpointv3.LbEndpoint{
			HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{
				Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
					Address: ip.String(), PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: inboundPort},
				}}},
			}},
			HealthStatus:        corev3.HealthStatus_HEALTHY,
			LoadBalancingWeight: wrapperspb.UInt32(1),
		})
	}
	return &endpointv3.ClusterLoadAssignment{ClusterName: cluster, Endpoints: []*endpointv3.LocalityLbEndpoints{group}}
}

// addAllowedIDs adds to the SPIFFE IDs that a cluster accepts. It leaves a tombstone cluster unchanged.
func addAllowedIDs(resource *discoveryv3.Resource, ids []string) error {
	var cluster clusterv3.Cluster
	if err := resource.GetResource().UnmarshalTo(&cluster); err != nil {
		return fmt.Errorf("relay: cluster %s: %w", resource.GetName(), err)
	}
	// Range descends into each transport socket, and packs it again. It returns only the callback's errors.
	_ = protorange.Range(cluster.ProtoReflect(), func(path protopath.Values) error {
		part, ok := path.Index(-1).Value.Interface().(protoreflect.Message)
		if !ok {
			return nil
		}
		if validation, ok := part.Interface().(*tlsv3.CertificateValidationContext); ok {
			for _, id := range ids {
				validation.MatchTypedSubjectAltNames = append(validation.MatchTypedSubjectAltNames, &tlsv3.SubjectAltNameMatcher{
					SanType: tlsv3.SubjectAltNameMatcher_URI,
					Matcher: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: id}},
				})
			}
		}
		return nil
	})
	return packResource(resource, &cluster)
}

// packResource sets m as the resource's content, without modifying the previous message.
func packResource(resource *discoveryv3.Resource, m proto.Message) error {
	packed, err := anypb.New(m)
	if err != nil {
		return fmt.Errorf("relay: %s: %w", resource.GetName(), err)
	}
	resource.Resource = packed
	return nil
}
