package outside

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/rulecache"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	testsandbox "github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func TestMain(m *testing.M) { os.Exit(testsandbox.Run(m.Run)) }

const (
	serverIP = "192.0.2.1"
	// carriedPort is the port that the fixture's mesh carries.
	carriedPort = 80
)

// fixture is a Tracker, and a pod whose neighbor refuses all connections.
type fixture struct {
	*Tracker
	t          *testing.T
	pod        model.Pod
	in, server *netnstest.Namespace
}

func newFixture(t *testing.T, readInterval time.Duration) fixture {
	t.Helper()
	f := fixture{t: t, in: netnstest.New(t), server: netnstest.New(t), Tracker: New(Config{
		Enabled: true, HostLabel: true, ReadInterval: readInterval, Log: slog.New(slog.DiscardHandler),
		FindService: func(netip.Addr) (model.ServiceKey, bool) { return model.ServiceKey{}, false },
		IsCarried:   func(_ model.Pod, to netip.AddrPort) bool { return to.Port() == carriedPort },
	})}
	t.Cleanup(f.Close)
	netnstest.Connect(t, "eth0", netnstest.End{In: f.in, Addrs: []string{"192.0.2.2/24"}}, netnstest.End{In: f.server, Addrs: []string{serverIP + "/24"}})
	f.pod = model.Pod{Key: model.AttachmentKey{ContainerID: "c", IfName: "eth0"}, Netns: f.in.Path, Namespace: "shop", Name: "web-1", Service: model.ServiceKey{Name: "web"}}
	return f
}

func (f fixture) start() {
	f.SetPod(f.pod)
	<-f.findSandbox(f.pod.Key).started
}

func (f fixture) call(port int) {
	f.t.Helper()
	f.in.Do(f.t, func() error {
		if _, err := net.Dial("tcp", fmt.Sprint(serverIP, ":", port)); !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("want a refusal: %w", err)
		}
		return nil
	})
}

// formatSeries returns the only series as "host:port opened", without reading the pod's table.
func (f fixture) formatSeries() (text string) {
	for l, total := range f.node.rows.copySeries() {
		text += fmt.Sprintf("%s:%s %d", l.host, l.port, total.opened)
	}
	return text
}

func (f fixture) hasTable() bool {
	return strings.Contains(f.in.Exec(f.t, "nft", "list", "tables"), inbound.OutsideTable)
}

// Without any report, the metrics follow the calls and a deleted table comes back. Calls that the mesh carries by the time of the
// reading are omitted.
func TestPeriodicReading(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 10*time.Millisecond)
	f.start()
	f.call(carriedPort)
	f.call(443)
	wait.Until(t, "the first call", func() bool { return f.formatSeries() == serverIP+":443 1" })
	f.in.Exec(t, "nft", "flush ruleset")
	wait.Until(t, "the repair", func() bool {
		_, err := inbound.ReadOutside(f.pod.Netns, nil)
		return err == nil
	})
	f.call(443)
	wait.Until(t, "the second call", func() bool { return f.formatSeries() == serverIP+":443 2" })
}

// Calls are counted while the verification of the table is skipped, and the first refresh after a flush repairs it.
func TestUnchangedTable(t *testing.T) {
	t.Parallel()
	f, cache := newFixture(t, time.Hour), &rulecache.Cache{}
	f.node.cfg.RuleCache = cache
	t.Cleanup(func() { cache.StartSweep(nil) })
	f.start()
	s := f.findSandbox(f.pod.Key)
	wait.Until(t, "the verification is skipped", func() bool {
		cache.StartSweep([]string{f.pod.Netns})
		s.refresh(false)
		called, _ := cache.Ensure(f.pod.Netns, inbound.OutsideTable, nil, func() (bool, error) { return true, nil })
		return !called
	})
	f.call(443)
	s.refresh(false)
	if got := f.formatSeries(); got != serverIP+":443 1" {
		t.Errorf("got the series %q, want one call", got)
	}
	f.in.Exec(t, "nft", "flush ruleset")
	s.refresh(false)
	if !f.hasTable() {
		t.Error("the table is missing")
	}
}

// A pod with two interfaces is counted once, until its last interface is deleted. Its name still selects its rows.
func TestTwoInterfaces(t *testing.T) {
	t.Parallel()
	f := newFixture(t, time.Minute)
	f.start()
	second := f.pod
	second.Key.IfName = "net1"
	f.SetPod(second)
	f.call(443)
	f.RemovePod(f.pod.Key)
	f.call(443)
	f.RemovePod(second.Key)
	f.call(443)
	if report := f.Report(Query{}); report.Pods != 0 || report.PodCallers["shop/web-1"] != "web" || f.formatSeries() != serverIP+":443 2" {
		t.Errorf("the report %+v, and the series %q", report, f.formatSeries())
	}
}

// A pod's coverage begins anew when it joins again, and its earlier rows do not keep it covered in between.
func TestCoverage(t *testing.T) {
	t.Parallel()
	f := newFixture(t, time.Minute)
	f.start()
	f.call(443)
	first := f.Report(Query{}).Coverage.Pods["shop/web-1"]
	left := f.pod
	left.Unnamed = true
	f.SetPod(left)
	f.findSandbox(f.pod.Key).refresh(false)
	if report := f.Report(Query{}); len(report.Coverage.Pods) != 0 || len(report.Calls) != 1 {
		t.Errorf("after the pod has left, got %+v and %+v", report.Coverage, report.Calls)
	}
	f.SetPod(f.pod)
	if again := f.Report(Query{}).Coverage.Pods["shop/web-1"]; first.Caller != "web" || first.Since.IsZero() || !again.Since.After(first.Since) {
		t.Errorf("got %+v, and then %+v", first, again)
	}
}

// Close leaves the table to the next registrar, and no longer repairs it, so that an uninstallation can remove it.
func TestClose(t *testing.T) {
	t.Parallel()
	f := newFixture(t, time.Minute)
	f.start()
	s := f.findSandbox(f.pod.Key)
	f.Close()
	if !f.hasTable() {
		t.Error("Close has removed the table")
	}
	f.in.Exec(t, "nft", "flush ruleset")
	f.SetPod(f.pod)
	s.refresh(false) // as a report that started before Close
	if f.hasTable() {
		t.Error("the table is back")
	}
}

// A reading names a call by a response that no goroutine has parsed yet, and large responses use up the limit sooner.
func TestQueuedResponses(t *testing.T) {
	t.Parallel()
	f := newFixture(t, time.Minute)
	sockets, err := inbound.OpenResponseSockets(f.pod.Netns)
	if err != nil {
		t.Fatal(err)
	}
	w := podWatch{node: f.node, resolver: &resolver{sockets: sockets, node: f.node, closed: make(chan struct{})}}
	defer w.close()
	_, err = w.repair(f.pod)
	var nameserver net.PacketConn
	f.server.Do(t, func() (err error) {
		nameserver, err = net.ListenPacket("udp", serverIP+":53")
		return err
	})
	defer nameserver.Close()
	f.in.Do(t, func() error {
		conn, dialErr := net.Dial("udp", serverIP+":53")
		if dialErr != nil {
			return dialErr
		}
		defer conn.Close()
		wait.Limit(conn)
		_, queryErr := conn.Write([]byte("?"))
		_, respondErr := nameserver.WriteTo(append(pack(t, "a.test.", nil, "a.test. A "+serverIP), make([]byte, 2*responseUnit)...), conn.LocalAddr())
		_, readErr := conn.Read(make([]byte, 1))
		return errors.Join(err, queryErr, respondErr, readErr)
	})
	f.call(443)
	w.resolver.periodEnd = time.Now().Add(time.Hour)
	if _, err := w.read(f.pod, false); err != nil || f.formatSeries() != "a.test:443 1" || w.resolver.parsed != 3 {
		t.Errorf("the series %q after %d responses (%v)", f.formatSeries(), w.resolver.parsed, err)
	}
}
