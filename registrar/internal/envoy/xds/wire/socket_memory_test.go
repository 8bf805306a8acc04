package wire_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/usage"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// streamMesh is a client and a server, of whose raw TCP connections the test holds both ends.
type streamMesh struct {
	*mesh

	client, server *meshPod
	accepted       chan *net.TCPConn
}

func newStreamMesh(t *testing.T) streamMesh {
	t.Helper()
	m := streamMesh{mesh: newMesh(t), accepted: make(chan *net.TCPConn, 1)}
	m.client, m.server = m.addDatabase(func(c *net.TCPConn) {
		m.accepted <- c
		<-t.Context().Done()
	})
	return m
}

func (m streamMesh) connect() (p streamtest.Pair) {
	m.Helper()
	c, err := m.client.DialContext(m.Context(), "tcp", databaseAddress)
	if err != nil {
		m.Fatal(err)
	}
	select {
	case p.Server = <-m.accepted:
	case <-time.After(streamtest.Timeout):
		m.Fatal("the connection did not reach the server")
	}
	p.Client = c.(*net.TCPConn)
	m.Cleanup(p.Close)
	deadline := time.Now().Add(streamtest.Timeout)
	_, _ = p.Client.SetDeadline(deadline), p.Server.SetDeadline(deadline)
	return p
}

// sumSocketMemory returns the kernel's memory for the queues of the pod's sockets that match a filter of ss.
func (m streamMesh) sumSocketMemory(p *meshPod, filter string) (sum int) {
	m.Helper()
	out, err := p.Run(m.Context(), "ss", "-Htmn", filter)
	if err != nil {
		m.Fatalf("%v: %s", err, out)
	}
	for _, match := range regexp.MustCompile(`[(,][rw](\d+)`).FindAllStringSubmatch(out, -1) {
		size, _ := strconv.Atoi(match[1])
		sum += size
	}
	return sum
}

// If a reader stops after a fast start, Envoy's socket to it holds little. The stream still ends.
func TestWireLoopbackBuffers(t *testing.T) {
	t.Parallel()
	const start, maxUnsent = 16 << 20, 1 << 20
	m := newStreamMesh(t)
	for _, d := range streamtest.Directions() {
		p := m.connect()
		writer, reader := p.Ends(d)
		var writing sync.WaitGroup
		writing.Go(func() { _, _ = writer.Write(make([]byte, start)) }) // the reader observes a failure
		if _, err := io.CopyN(io.Discard, reader, start); err != nil {
			t.Fatal(err)
		}
		writing.Wait()
		want := streamtest.Result{Bytes: streamtest.Fill(t, writer), End: streamtest.EOF}
		unsent := m.sumSocketMemory(m.server, "dport = 5432")
		if d == streamtest.Download {
			unsent = m.sumSocketMemory(m.client, "sport = 15002")
		}
		if unsent == 0 || unsent > maxUnsent {
			t.Errorf("%s: Envoy's socket to the reader holds %d KiB", d, unsent>>10)
		}
		_, err := io.CopyN(io.Discard, reader, int64(want.Bytes))
		if err := errors.Join(err, writer.CloseWrite()); err != nil || streamtest.Read(reader).End != want.End {
			t.Errorf("%s: the stream did not end with EOF: %v", d, err)
		}
	}
}

// noOldEnvoys is the usage.OldEnvoys of a node whose Envoy was never replaced.
type noOldEnvoys struct{ usage.OldEnvoys }

func (noOldEnvoys) List() []string { return nil }

// unreadEnvoy is a usage.Envoy that reports no pressure and no requests.
type unreadEnvoy struct{ usage.Envoy }

func (unreadEnvoy) ReadHeap(context.Context) (model.Heap, error) { return model.Heap{}, nil }

func (unreadEnvoy) ReadRequests(context.Context) (map[model.ServiceKey]uint64, uint64, error) {
	return nil, 0, errors.ErrUnsupported
}

// At the kernel's limit, resetting stopped downloads frees their memory. An idle connection of the same pods stays open.
// The limit is faked, because the real one applies to the whole machine.
func TestWireTCPMemory(t *testing.T) {
	t.Parallel()
	const downloads, limit = 4, 16 << 20
	m := newStreamMesh(t)
	idle := m.connect()
	for range downloads {
		streamtest.Fill(t, m.connect().Server)
	}
	if got := m.sumSocketMemory(m.server, "sport > 0"); got <= limit/2 {
		t.Fatalf("the downloads hold only %d KiB", got>>10)
	}
	monitor := usage.New(usage.Config{
		Log: slog.New(slog.DiscardHandler), Shares: model.SharesEnforce, Envoy: unreadEnvoy{}, OldEnvoys: noOldEnvoys{},
		ListPods:     func() []model.Pod { return []model.Pod{{Namespace: "shop", Name: "db-1", Netns: m.server.Path}} },
		ListAccepted: new(connection.Cache).ListAccepted, Reset: connection.ResetAll, SetLimits: func(map[string]uint32) error { return nil },
		ReadTCPMemory: func() (usage.TCPMemory, error) {
			return usage.TCPMemory{Used: limit, Limit: limit, IsUnderPressure: true}, nil
		},
		MeasureBacklog: func(netns string, ports []uint16, earlier connection.Backlog) (connection.Backlog, error) {
			b, err := connection.MeasureBacklog(netns, ports, earlier)
			for i := range b.Stalled {
				b.Stalled[i].Idle += time.Hour
			}
			return b, err
		},
	})
	monitor.Start(t.Context())
	go monitor.Run(t.Context())
	wait.Until(t, "the reset is reported and has freed the excess", func() bool {
		found := monitor.ListFindings()
		return len(found) == 1 && found[0].Effect == model.ShareRefused && m.sumSocketMemory(m.server, "sport > 0") <= limit*5/8
	})
	if got := idle.Transfer(streamtest.Download, []byte("data")); got != (streamtest.Result{Bytes: 4, End: streamtest.EOF}) {
		t.Errorf("the idle connection got %v", got)
	}
}
