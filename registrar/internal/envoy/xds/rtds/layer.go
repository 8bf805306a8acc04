// Package rtds serves one runtime layer to Envoy. The layer is not in the xDS cache, because no other resource depends on
// it.
package rtds

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// Layer holds a runtime layer, and sends it to every Envoy that asks. It is safe for concurrent use.
type Layer struct {
	mu sync.Mutex
	// base and parts are encoded runtimev3.Runtime messages. Envoy gets their concatenation, which protobuf decodes as
	// one merged message.
	base  []byte
	parts map[string][]byte
	// version is 0 before the first Set.
	version int
	streams map[*stream]struct{}
	// changed is closed and replaced after every change of the fields above.
	changed chan struct{}
}

// stream is the state of one Envoy. Guarded by Layer.mu.
type stream struct {
	// node is nil until the first request, and applied is the last version that was acknowledged.
	node    *corev3.Node
	applied int
}

// NewLayer returns a Layer that sends nothing before the first Set.
func NewLayer() *Layer {
	return &Layer{parts: map[string][]byte{}, streams: map[*stream]struct{}{}, changed: make(chan struct{})}
}

// Set replaces the layer, except for its parts.
func (l *Layer) Set(layer *runtimev3.Runtime) error {
	base, err := proto.Marshal(layer)
	if err != nil {
		return fmt.Errorf("encode runtime layer %s: %w", layer.GetName(), err)
	}
	l.update(func() { l.base, l.version = base, l.version+1 })
	return nil
}

// SetParts replaces the parts with these IDs together, and encodes no others. A part adds its keys to the layer, and nil
// removes it.
func (l *Layer) SetParts(parts map[string]*runtimev3.Runtime) error {
	encoded := make(map[string][]byte, len(parts))
	for id, part := range parts {
		var err error
		if encoded[id], err = proto.Marshal(part); err != nil {
			return fmt.Errorf("encode part %s of the runtime layer: %w", id, err)
		}
	}
	l.update(func() {
		for id, part := range encoded {
			if l.parts[id] = part; len(part) == 0 {
				delete(l.parts, id)
			}
		}
		if l.version > 0 {
			l.version++
		}
	})
	return nil
}

// AwaitApplied waits until an Envoy is connected, and all connected Envoys have acknowledged the current layer or a later one.
func (l *Layer) AwaitApplied(ctx context.Context) error {
	return l.AwaitAppliedBy(ctx, func(*corev3.Node) bool { return true })
}

// AwaitAppliedBy is like AwaitApplied, but considers only the selected Envoys.
func (l *Layer) AwaitAppliedBy(ctx context.Context, selects func(*corev3.Node) bool) error {
	l.mu.Lock()
	wanted := l.version
	l.mu.Unlock()
	for {
		l.mu.Lock()
		streams, changed := make([]stream, 0, len(l.streams)), l.changed
		for s := range l.streams {
			streams = append(streams, *s)
		}
		l.mu.Unlock()
		streams = slices.DeleteFunc(streams, func(s stream) bool { return !selects(s.node) })
		if len(streams) > 0 && !slices.ContainsFunc(streams, func(s stream) bool { return s.applied < wanted }) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Register adds the runtime discovery service to g. Its streams are closed when stopping is.
func (l *Layer) Register(g grpc.ServiceRegistrar, stopping <-chan struct{}) {
	runtimev3.RegisterRuntimeDiscoveryServiceServer(g, service{layer: l, stopping: stopping})
}

func (l *Layer) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	close(l.changed)
	l.changed = make(chan struct{})
}

// readLayer returns no layer if sent is the current version.
func (l *Layer) readLayer(sent int) (layer *anypb.Any, version int, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.version != sent {
		layer = &anypb.Any{TypeUrl: resource.RuntimeType, Value: slices.Concat(slices.AppendSeq([][]byte{l.base}, maps.Values(l.parts))...)}
	}
	return layer, l.version, l.changed
}

// service serves a Layer.
type service struct {
	runtimev3.UnimplementedRuntimeDiscoveryServiceServer

	layer    *Layer
	stopping <-chan struct{}
}

// StreamRuntime implements the runtime discovery service.
func (s service) StreamRuntime(str runtimev3.RuntimeDiscoveryService_StreamRuntimeServer) error {
	l, state := s.layer, new(stream)
	l.update(func() { l.streams[state] = struct{}{} })
	defer l.update(func() { delete(l.streams, state) })
	failed := make(chan error, 1)
	go func() { failed <- s.receiveAcknowledgments(str, state) }()
	for sent := 0; ; {
		layer, version, changed := l.readLayer(sent)
		if layer != nil {
			text := strconv.Itoa(version)
			err := str.Send(&discoveryv3.DiscoveryResponse{TypeUrl: resource.RuntimeType, VersionInfo: text, Nonce: text, Resources: []*anypb.Any{layer}})
			if err != nil {
				return err
			}
			sent = version
		}
		select {
		case <-changed:
		case err := <-failed:
			return err
		case <-s.stopping:
			return nil
		}
	}
}

// receiveAcknowledgments updates state until the stream is closed.
func (s service) receiveAcknowledgments(str runtimev3.RuntimeDiscoveryService_StreamRuntimeServer, state *stream) error {
	// The first request can have the nonce of an earlier registrar.
	first, err := str.Recv()
	s.layer.update(func() { state.node = first.GetNode() })
	for err == nil {
		var request *discoveryv3.DiscoveryRequest
		request, err = str.Recv()
		if version, invalid := strconv.Atoi(request.GetResponseNonce()); invalid == nil && request.GetErrorDetail() == nil {
			s.layer.update(func() { state.applied = version })
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
