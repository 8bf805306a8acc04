package rtds

import (
	"context"
	"errors"
	"io"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"
)

// pipe is the server's end of a stream.
type pipe struct {
	grpc.ServerStream

	requests  chan *discoveryv3.DiscoveryRequest
	responses chan *discoveryv3.DiscoveryResponse
}

func (p pipe) Send(r *discoveryv3.DiscoveryResponse) error {
	p.responses <- r
	return nil
}

func (p pipe) Recv() (*discoveryv3.DiscoveryRequest, error) {
	if r, ok := <-p.requests; ok {
		return r, nil
	}
	return nil, io.EOF
}

// connect opens a stream as an Envoy does that has talked to an earlier registrar.
func connect(t *testing.T, l *Layer) pipe {
	t.Helper()
	p := pipe{requests: make(chan *discoveryv3.DiscoveryRequest), responses: make(chan *discoveryv3.DiscoveryResponse)}
	go func() {
		if err := (service{layer: l}).StreamRuntime(p); err != nil {
			t.Error(err)
		}
	}()
	p.requests <- &discoveryv3.DiscoveryRequest{ResponseNonce: "99"}
	return p
}

// A layer counts as applied only while an Envoy is connected, and every connected Envoy has accepted it.
func TestAwaitApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := NewLayer()
		expect := func(when string, want error) {
			t.Helper()
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := l.AwaitApplied(ctx); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", when, err, want)
			}
		}
		set := func() {
			if err := l.Set(&runtimev3.Runtime{Name: "layer"}); err != nil {
				t.Fatal(err)
			}
		}
		set()
		expect("without an Envoy", context.DeadlineExceeded)
		first := connect(t, l)
		defer close(first.requests)
		nonce := (<-first.responses).GetNonce()
		expect("before the acknowledgment", context.DeadlineExceeded)
		first.requests <- &discoveryv3.DiscoveryRequest{ResponseNonce: nonce}
		expect("after the acknowledgment", nil)

		second := connect(t, l)
		<-second.responses
		expect("with a second Envoy", context.DeadlineExceeded)
		close(second.requests)
		expect("after it has left", nil)

		set()
		first.requests <- &discoveryv3.DiscoveryRequest{ResponseNonce: (<-first.responses).GetNonce(), ErrorDetail: status.New(codes.Internal, "no").Proto()}
		expect("after a rejection", context.DeadlineExceeded)
	})
}

// Envoy gets one layer with the keys of all parts, and nothing before the first Set.
func TestParts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := NewLayer()
		envoy := connect(t, l)
		defer close(envoy.requests)
		build := func(name, key string, value float64) *runtimev3.Runtime {
			return &runtimev3.Runtime{Name: name, Layer: &structpb.Struct{Fields: map[string]*structpb.Value{key: structpb.NewNumberValue(value)}}}
		}
		expect := func(err error, want map[string]float64) {
			t.Helper()
			var layer runtimev3.Runtime
			if err := errors.Join(err, (<-envoy.responses).GetResources()[0].UnmarshalTo(&layer)); err != nil {
				t.Fatal(err)
			}
			got := layer.GetLayer().GetFields()
			if layer.GetName() != "layer" || !maps.EqualFunc(got, want, func(a *structpb.Value, b float64) bool { return a.GetNumberValue() == b }) {
				t.Errorf("got %v, want %v", &layer, want)
			}
		}
		err := l.SetParts(map[string]*runtimev3.Runtime{"a": build("", "a", 1), "b": build("", "b", 2)})
		synctest.Wait()
		expect(errors.Join(err, l.Set(build("layer", "x", 0))), map[string]float64{"a": 1, "b": 2, "x": 0})
		expect(l.SetParts(map[string]*runtimev3.Runtime{"a": nil, "b": build("", "b", 3)}), map[string]float64{"b": 3, "x": 0})
		expect(l.Set(build("layer", "y", 0)), map[string]float64{"b": 3, "y": 0})
		if len(l.parts) != 1 {
			t.Errorf("%d parts are kept", len(l.parts))
		}
	})
}
