package cache_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/delta/v3"
	"github.com/google/go-cmp/cmp"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// mesh is a cache with clients, in a testing/synctest bubble with its own clock.
type mesh struct {
	*testing.T
	*cache.Cache
}

// runInBubble runs test with a released cache in a testing/synctest bubble.
func runInBubble(t *testing.T, test func(*mesh)) {
	t.Helper()
	bubbleOf(t, cache.Config{}, test)
}

func bubbleOf(t *testing.T, cfg cache.Config, test func(*mesh)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &mesh{T: t, Cache: cache.New(cfg)}
		m.Release()
		test(m)
	})
}

// options of a client.
type options struct {
	node, peer string
	// tool marks a client that is not an Envoy.
	tool    bool
	service cache.Service
	respond xdstest.Responder
}

// openStream connects a client that lives until the test ends or close is called.
func (m *mesh) openStream(o options) (client *xdstest.Client, closeNow func()) {
	m.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	typeURL := resource.AnyType
	if o.service == cache.OnDemand {
		typeURL = resource.ClusterType
	}
	stream := xdstest.Pipe(ctx, func(str xdstest.ServerStream) error {
		st := m.Open(cache.StreamParams{Service: o.service, Peer: o.peer})
		defer st.Close()
		return delta.NewServer(str.Context(), st, st).DeltaStreamHandler(str, typeURL)
	})
	client = xdstest.New(stream, xdstest.Options{Node: buildNode(o), Responder: o.respond})
	closeNow = func() {
		cancel()
		<-client.Done()
		synctest.Wait()
	}
	m.Cleanup(closeNow)
	synctest.Wait()
	return client, closeNow
}

// buildNode returns the node message that a client sends.
func buildNode(o options) *corev3.Node {
	if o.tool {
		return nil
	}
	return &corev3.Node{
		Id: o.node, UserAgentName: "envoy",
		UserAgentVersionType: &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{
			Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: 40},
		}},
	}
}

// openADS connects an Envoy's ADS stream.
func (m *mesh) openADS() *xdstest.Client {
	m.Helper()
	client, _ := m.openStream(options{node: "n1"})
	return client
}

// onDemand connects an Envoy's on-demand stream.
func (m *mesh) onDemand() *xdstest.Client {
	m.Helper()
	client, _ := m.openStream(options{node: "n1", service: cache.OnDemand})
	return client
}

// mustSettle fails the test on an error and waits until all goroutines are idle.
func (m *mesh) mustSettle(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
	synctest.Wait()
}

// setResources applies resources of one kind, given as name and text.
func (m *mesh) setResources(kind cache.Kind, nameText ...string) {
	m.Helper()
	m.Apply(cache.Batch{Set: map[cache.Kind][]cache.Resource{kind: m.buildResources(nameText...)}})
	synctest.Wait()
}

func (m *mesh) removeKeys(keys ...cache.Key) {
	m.Helper()
	m.Apply(cache.Batch{Remove: keys})
	synctest.Wait()
}

func (m *mesh) resendKeys(keys ...cache.Key) {
	m.Helper()
	m.Apply(cache.Batch{Resend: keys})
	synctest.Wait()
}

// buildResources builds resources from pairs of name and text.
func (m *mesh) buildResources(nameText ...string) []cache.Resource {
	m.Helper()
	var list []cache.Resource
	for i := 0; i < len(nameText); i += 2 {
		list = append(list, newTextResource(m, nameText[i], nameText[i+1]))
	}
	return list
}

// newTextResource returns a resource whose content is a string.
func newTextResource(tb testing.TB, name, content string) cache.Resource {
	tb.Helper()
	r, err := cache.NewResource(name, wrapperspb.String(content))
	if err != nil {
		tb.Fatal(err)
	}
	return r
}

// listContents returns the content of the client's resources of the given kind, keyed by name.
func (m *mesh) listContents(c *xdstest.Client, kind cache.Kind) map[string]string {
	m.Helper()
	out := make(map[string]string)
	for name, r := range c.State(kind.TypeURL()).Resources {
		out[name] = m.decodeContent(r)
	}
	return out
}

func (m *mesh) decodeContent(r xdstest.Resource) string {
	m.Helper()
	var s wrapperspb.StringValue
	if err := r.Body.UnmarshalTo(&s); err != nil {
		return "(" + r.Body.GetTypeUrl() + ")"
	}
	return s.GetValue()
}

// checkHolds checks that the client has exactly the expected resources of the given kind. nameText alternates between
// resource names and their content.
func (m *mesh) checkHolds(c *xdstest.Client, kind cache.Kind, nameText ...string) {
	m.Helper()
	want := make(map[string]string)
	for i := 0; i < len(nameText); i += 2 {
		want[nameText[i]] = nameText[i+1]
	}
	if diff := cmp.Diff(want, m.listContents(c, kind)); diff != "" {
		m.Errorf("%s held (-want +got):\n%s", kind, diff)
	}
}

// describeResponses describes a client's responses starting at index from: "cluster +a +b -c".
func describeResponses(c *xdstest.Client, from int) []string {
	var out []string
	for _, resp := range c.Order()[from:] {
		out = append(out, describeResponse(resp))
	}
	return out
}

func describeResponse(resp *discoveryv3.DeltaDiscoveryResponse) string {
	names := map[string]string{
		resource.ClusterType: "cluster", resource.EndpointType: "endpoints", resource.ListenerType: "listener",
		resource.RouteType: "route", resource.SecretType: "secret", resource.ExtensionConfigType: "extension",
	}
	s := names[resp.GetTypeUrl()]
	if s == "" {
		s = resp.GetTypeUrl()
	}
	for _, r := range resp.GetResources() {
		s += " +" + r.GetName()
	}
	for _, name := range resp.GetRemovedResources() {
		s += " -" + name
	}
	return s
}

// checkResponses checks a client's responses starting at index from, and returns the total number of responses.
func (m *mesh) checkResponses(c *xdstest.Client, from int, want ...string) int {
	m.Helper()
	if diff := cmp.Diff(want, describeResponses(c, from)); diff != "" {
		m.Errorf("responses (-want +got):\n%s", diff)
	}
	return len(c.Order())
}

// checkDemand checks what TakeDemand returns, as "+kind/name" and "-kind/name".
func (m *mesh) checkDemand(want ...string) {
	m.Helper()
	d := m.TakeDemand()
	var got []string
	for _, key := range d.Wanted {
		got = append(got, "+"+key.String())
	}
	for _, key := range d.Dropped {
		got = append(got, "-"+key.String())
	}
	if diff := cmp.Diff(want, got); diff != "" {
		m.Errorf("demand (-want +got):\n%s", diff)
	}
}

// outcome collects the results of an await.
type outcome struct {
	// mu is needed for an await that a timer ends, because a sleep orders no accesses.
	mu      sync.Mutex
	results []cache.Result
}

func (o *outcome) add(r cache.Result) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.results = append(o.results, r)
}

// beginAwait starts an Await and returns its outcome.
func (m *mesh) beginAwait(keys ...cache.Key) *outcome {
	m.Helper()
	o := &outcome{}
	m.Await(keys, o.add)
	synctest.Wait()
	return o
}

// String returns "pending", or the result as a short text.
func (o *outcome) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.results) == 0 {
		return "pending"
	}
	if len(o.results) > 1 {
		return fmt.Sprintf("%d results", len(o.results))
	}
	r := o.results[0]
	s := "acknowledged"
	switch {
	case r.Disconnected:
		s = "disconnected"
	case len(r.Rejections) > 0:
		s = "rejected"
		for _, rejection := range r.Rejections {
			s += fmt.Sprintf(" %s (%s)", rejection.Key, rejection.Reason)
		}
	}
	for _, key := range r.Unsubscribed {
		s += " unsubscribed " + key.String()
	}
	return s
}

func (m *mesh) checkOutcome(o *outcome, want string) {
	m.Helper()
	synctest.Wait()
	if got := o.String(); got != want {
		m.Errorf("await: %s, want %s", got, want)
	}
}

func newKey(kind cache.Kind, name string) cache.Key { return cache.Key{Kind: kind, Name: name} }

// reply is short for xdstest.Reply.
type reply = xdstest.Reply

func ackReply() reply { return xdstest.Ack() }

func withholdAll(*discoveryv3.DeltaDiscoveryResponse) reply { return xdstest.Withhold() }

func errorDetail(reason string) *rpcstatus.Status {
	return &rpcstatus.Status{Code: int32(codes.InvalidArgument), Message: reason}
}
