package node

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The results of requests that the mesh refuses.
const (
	resultNoRule    = "404 no route matches"
	resultNoBackend = "500 route has no such backend"
	resultNoPod     = "503 no ready pod"
)

// sender sends one request and describes the result: "v1:8080" for a pod's 200, "503 v1:8080" for its other responses,
// and "503 no ready pod" for a response of the mesh. It is safe for concurrent use.
type sender func() string

// httpCall describes a POST request, which Go's client never retries.
type httpCall struct {
	from *node.Pod
	// address is dialed, and is also the authority unless host is set.
	address, host string
	path, body    string
	// headers holds alternating names and values.
	headers []string
	// isH2 makes open use HTTP/2.
	isH2 bool
}

func (c httpCall) protocol() string {
	if c.isH2 {
		return "HTTP/2.0"
	}
	return "HTTP/1.1"
}

// with returns the call with another path and headers.
func (c httpCall) with(path string, headers ...string) httpCall {
	c.path, c.headers = path, headers
	return c
}

// open returns a sender that keeps its connections.
func (c httpCall) open(t *testing.T) sender {
	t.Helper()
	client := httpClientIn(c.from)
	if c.isH2 {
		transport := client.Transport.(*http.Transport)
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	t.Cleanup(client.CloseIdleConnections)
	return func() string { return c.send(t.Context(), client) }
}

// openOnce returns a sender that has only one connection, and fails if that closes.
func (c httpCall) openOnce(t *testing.T) sender {
	t.Helper()
	only := make(chan net.Conn, 1)
	only <- dialFrom(t, c.from, c.address)
	client := &http.Client{Timeout: readyTimeout, Transport: &http.Transport{MaxConnsPerHost: 1, DialContext: func(context.Context, string, string) (net.Conn, error) {
		select {
		case conn := <-only:
			return conn, nil
		default:
			return nil, net.ErrClosed
		}
	}}}
	return func() string { return c.send(t.Context(), client) }
}

// dialEach returns a sender that opens a connection for each request.
func (c httpCall) dialEach(t *testing.T) sender {
	t.Helper()
	client := httpClientIn(c.from)
	client.Transport.(*http.Transport).DisableKeepAlives = true
	return func() string { return c.send(t.Context(), client) }
}

func (c httpCall) send(ctx context.Context, client *http.Client) string {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.address+c.path, strings.NewReader(cmp.Or(c.body, "once")))
	if err != nil {
		return err.Error()
	}
	request.Host = c.host
	for pair := range slices.Chunk(c.headers, 2) {
		request.Header.Add(pair[0], pair[1])
	}
	return describeResponse(client.Do(request))
}

// withoutHost returns a sender of HTTP/1.0 requests that have no Host header.
func (c httpCall) withoutHost(t *testing.T) sender {
	t.Helper()
	return func() string {
		conn, err := node.Dial(t.Context(), c.from.Netns, "tcp", c.address)
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(readyTimeout))
		if _, err := io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n"); err != nil {
			return err.Error()
		}
		return describeResponse(http.ReadResponse(bufio.NewReader(conn), nil))
	}
}

// openGRPC returns a sender of gRPC calls over one connection. A failure's result is its status code.
func (c httpCall) openGRPC(t *testing.T) sender {
	t.Helper()
	conn, err := newGRPCClient(dialFrom(t, c.from, c.address), cmp.Or(c.host, c.address))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return func() string {
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), c.headers...), readyTimeout)
		defer cancel()
		var header, trailer metadata.MD
		if _, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Header(&header), grpc.Trailer(&trailer)); err != nil {
			return status.Code(err).String() + " " + cmp.Or(strings.Join(trailer.Get("x-portolan-reason"), ","), err.Error())
		}
		return answer.OriginOf(func(key string) string { return strings.Join(header.Get(key), ",") }).String()
	}
}

func describeResponse(response *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	origin := answer.OriginOf(response.Header.Get).String()
	if response.StatusCode == http.StatusOK && origin != "" {
		return origin
	}
	return fmt.Sprint(response.StatusCode, " ", cmp.Or(origin, response.Header.Get("X-Portolan-Reason"), response.Header.Get("Location"), string(body)))
}

func (s sender) count(requests int) map[string]int {
	counts := map[string]int{}
	for range requests {
		counts[s()]++
	}
	return counts
}

// compare sends a batch of requests, and returns "" if it has all of these results and no other.
func (s sender) compare(results []string) string {
	if got := s(); !slices.Contains(results, got) {
		return fmt.Sprintf("got %q, want %q", got, results)
	}
	// Each of two equal shares is missed with a probability of 2^-40.
	if got := s.count(callsPerPod * len(results)); !slices.Equal(slices.Sorted(maps.Keys(got)), slices.Sorted(slices.Values(results))) {
		return fmt.Sprintf("got %v, want only and all of %q", got, results)
	}
	return ""
}

// await waits until a batch of requests has all of these results and no other.
func (s sender) await(t *testing.T, results ...string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string { return s.compare(results) })
}

// awaitFirst waits for one request with this result.
func (s sender) awaitFirst(t *testing.T, result string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if got := s(); got != result {
			return fmt.Sprintf("got %q, want %q", got, result)
		}
		return ""
	})
}

// want fails the test unless the next batch has all of these results and no other. Their shares must be about equal.
func (s sender) want(t *testing.T, results ...string) {
	t.Helper()
	if problem := s.compare(results); problem != "" {
		t.Error(problem)
	}
}

// wantShares fails the test unless the results have these percentages, and no other result occurs.
func (s sender) wantShares(t *testing.T, percents map[string]int) {
	t.Helper()
	requests := 5000
	if testing.Short() {
		requests = 600
	}
	wantShares(t, s.count(requests), percents)
}

// wantShares allows six standard deviations, which chance exceeds in fewer than one of a million batches.
func wantShares(t *testing.T, counts, percents map[string]int) {
	t.Helper()
	total := 0.0
	for result, count := range counts {
		total += float64(count)
		if percents[result] == 0 {
			t.Errorf("%d requests got %q, want the percentages %v", count, result, percents)
		}
	}
	for result, percent := range percents {
		share := float64(percent) / 100
		if math.Abs(float64(counts[result])-total*share) > 6*math.Sqrt(total*share*(1-share))+1 {
			t.Errorf("got %v, want %d%% for %q", counts, percent, result)
		}
	}
}

// hold keeps sending requests until one has another result than these.
func (s sender) hold(t *testing.T, name string, results ...string) *heldStream {
	t.Helper()
	return holdStream(t, name, func() error {
		if got := s(); !slices.Contains(results, got) {
			return fmt.Errorf("got %q, want one of %q", got, results)
		}
		return nil
	})
}

// delivery is a request that a recorder has received.
type delivery struct {
	path, host, protocol, remote string
	header                       http.Header
	bytes                        int64
}

// recorder is an application in the test's process that records its requests. It never responds to the path /hang or
// below it. It responds with 503 to the first two requests for each path below /flaky, and hangs for the first request for
// each path below /slow.
type recorder struct {
	origin answer.Origin

	mu         sync.Mutex
	deliveries []delivery
}

// startRecorder serves HTTP/1.1 and h2c on a port of the pod's first address.
func startRecorder(t *testing.T, p *node.Pod, port uint16) *recorder {
	t.Helper()
	r := &recorder{origin: answer.Origin{Pod: p.Spec.Name, Port: port}}
	server := &http.Server{Handler: r, ReadHeaderTimeout: readyTimeout, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	listener := listenIn(t, p, port)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return r
}

func (r *recorder) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	path := request.URL.Path
	got := delivery{path: path, host: request.Host, protocol: request.Proto, remote: request.RemoteAddr, header: request.Header}
	hangs := strings.HasPrefix(path, "/hang")
	if !hangs {
		got.bytes, _ = io.Copy(io.Discard, request.Body) // the test checks the size
	}
	r.mu.Lock()
	r.deliveries = append(r.deliveries, got)
	r.mu.Unlock()
	if hangs || strings.HasPrefix(path, "/slow") && len(r.list(path)) == 1 {
		<-request.Context().Done()
		return
	}
	for pair := range slices.Chunk(r.origin.Headers(), 2) {
		w.Header().Set(pair[0], pair[1])
	}
	if strings.HasPrefix(path, "/flaky") && len(r.list(path)) <= 2 {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

// list returns the requests for a path.
func (r *recorder) list(path string) []delivery {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.deliveries), func(d delivery) bool { return d.path != path })
}

// await waits for a number of requests for a path, and fails the test if there are more.
func (r *recorder) await(t *testing.T, path string, count int) []delivery {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if got := len(r.list(path)); got < count {
			return fmt.Sprintf("%s got %d requests for %s, want %d", r.origin, got, path, count)
		}
		return ""
	})
	got := r.list(path)
	if len(got) > count {
		t.Errorf("%s got %d requests for %s, want %d", r.origin, len(got), path, count)
	}
	return got
}

// wantResult fails the test unless one request has this result.
func (s sender) wantResult(t *testing.T, want string) {
	t.Helper()
	if got := s(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
