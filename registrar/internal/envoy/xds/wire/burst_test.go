package wire_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	prometheusmodel "github.com/prometheus/common/model"
)

// databaseAddress is where the client of addDatabase reaches the database.
const databaseAddress = "198.18.0.10:5432"

func serveEcho(c *net.TCPConn) { _, _ = io.Copy(c, c) }

// echoByte sends a byte and waits until it comes back.
func echoByte(c net.Conn) error {
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	_, _ = c.Write([]byte{0})
	_, err := io.ReadFull(c, make([]byte, 1))
	return err
}

// requestRoot sends an HTTP request and waits for the status line of a successful response.
func requestRoot(c net.Conn) error {
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: web.aether.internal\r\n\r\n")
	_, err := io.ReadFull(c, make([]byte, len("HTTP/1.1 200")))
	return err
}

// openConcurrently opens count connections concurrently, and returns the ones on which the exchange succeeds.
// They are closed when the test ends.
func (p *meshPod) openConcurrently(t *testing.T, address string, count int, exchange func(net.Conn) error) []net.Conn {
	t.Helper()
	var (
		mu   sync.Mutex
		open []net.Conn
		wg   sync.WaitGroup
	)
	for range count {
		wg.Go(func() {
			c, err := p.DialContext(t.Context(), "tcp", address)
			if err != nil {
				return
			}
			t.Cleanup(func() { _ = c.Close() })
			if exchange(c) == nil {
				mu.Lock()
				defer mu.Unlock()
				open = append(open, c)
			}
		})
	}
	wg.Wait()
	return open
}

// addWeb adds the HTTP service web with one pod.
func (m *mesh) addWeb() {
	m.Helper()
	web := m.addPod("web-1", "web", "8080")
	web.ServeHTTP(m, "0.0.0.0:8080", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	m.setService(service{name: "web", ports: "8080"})
	m.setEndpoints("web."+domain, web)
	m.xds.Sync()
}

// One pod opens thousands of connections concurrently. Envoy accepts only a few per event, so that all
// of them and all requests of a neighbor succeed.
func TestWireConnectionBurst(t *testing.T) {
	t.Parallel()
	burst := 3000
	if testing.Short() {
		burst = 200
	}
	m, client, _ := newDatabaseMesh(t, serveEcho)
	m.addWeb()
	neighbor := m.addPod("neighbor", "neighbor", "").newHTTP1Client(t)
	callWeb := func() {
		if a, err := tryRequest(neighbor, "web."+domain, func(r *http.Request) { r.Close = true }); err != nil || a.status != http.StatusOK {
			t.Errorf("the neighbor got status %d, %v", a.status, err)
		}
	}
	// Envoy gets both clusters before the burst.
	callWeb()
	_ = client.pingEcho(t, databaseAddress).Close()

	// The burst waits in the accept queues, however slowly the test dials.
	resume := m.envoy.Pause()
	var conns []net.Conn
	for range burst {
		c, err := client.DialContext(t.Context(), "tcp", databaseAddress)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		conns = append(conns, c)
	}
	resume()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i, c := range conns {
			if err := echoByte(c); err != nil {
				t.Errorf("connection %d: %v", i, err)
				return
			}
		}
	}()
	for running := true; running; {
		callWeb()
		select {
		case <-done:
			running = false
		default:
		}
	}

	// The histogram appears with the next flush of the statistics, and its sum is approximate.
	var accepted, events float64
	m.envoy.Eventually("the accepted connections are counted", func() bool {
		accepted, events = m.readAccepts("out_tcp")
		return accepted > 0.9*float64(burst)
	})
	if accepted/events > 4.5 {
		t.Errorf("Envoy accepted %.0f connections in %.0f events, want at most 4 in each", accepted, events)
	}
}

// readAccepts returns how many connections the listeners with this prefix have accepted, and in how many events.
func (m *mesh) readAccepts(listener string) (accepted, events float64) {
	m.Helper()
	page := m.envoy.Get("/stats/prometheus?filter=" + listener + ".connections_accepted_per_socket_event")
	parser := expfmt.NewTextParser(prometheusmodel.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(page))
	if err != nil {
		m.Fatal(err)
	}
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			accepted += metric.GetHistogram().GetSampleSum()
			events += float64(metric.GetHistogram().GetSampleCount())
		}
	}
	return accepted, events
}
