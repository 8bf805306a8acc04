package wire_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// maxUnflushed is the most that the application's Envoy holds when it stops flushing an HTTP response. One read from
// the application is up to 1 MiB, the write buffer has 128 KiB, and Envoy can exceed each limit by one more read.
const maxUnflushed = 3 << 19

// difference is the first step of a script that has a different result through the mesh. Its script has only
// the steps before that step, so that a later action excuses nothing.
type difference struct {
	script
	direct, meshed observation
	// last is the last observation of the whole script through the mesh.
	last observation
}

func (d difference) reader() side { return d.direct.step.side }

// isShorter reports whether the reader got fewer bytes through the mesh, or the same bytes and an error.
func (d difference) isShorter() bool {
	return d.meshed.bytes < d.direct.bytes || d.meshed.bytes == d.direct.bytes && d.meshed.outcome == gotError
}

// isLostDirectly reports whether the direct connection delivered less than the mesh before the same error. If an HTTP/2
// server dies immediately after a write, it depends on timing whether a direct client gets those bytes.
func (d difference) isLostDirectly() bool {
	return (d.kind == h2Body || d.kind == h2cBody) && d.reader() == clientSide && d.hasAction(serverSide, doDie) &&
		d.direct.outcome == gotError && d.meshed.outcome == gotError && d.direct.bytes < d.meshed.bytes
}

// lacksEnd reports whether the client got a full buffer of 1 MiB, and then missed at most limit bytes.
func (d difference) lacksEnd(limit int) bool {
	const framing = 1 << 10 // the buffer also holds 9 bytes for each HTTP/2 frame of 16 KiB
	return d.reader() == clientSide && d.isShorter() && d.meshed.bytes >= 1<<20-framing && d.direct.bytes-d.meshed.bytes <= limit
}

// isEarly reports whether the server has the action before it has read the whole request. Until then the
// request may be incomplete at any hop, even if the client has finished.
func (d difference) isEarly(a action) bool {
	drained := slices.Index(d.steps, step{serverSide, doDrain, 0})
	at := slices.IndexFunc(d.steps, func(st step) bool { return st.side == serverSide && st.action == a })
	return at >= 0 && (drained < 0 || at < drained)
}

// isSlow reports whether a side pauses, or transfers so much that it may take a second on a busy machine.
func (d difference) isSlow() bool {
	return slices.ContainsFunc(d.steps, func(st step) bool { return st.action == doPause || st.size > 1<<20 })
}

// documentedDifferences has the rows of the table in docs/reference/protocols.md, by their first column.
var documentedDifferences = map[string]func(difference) bool{
	"The server refuses a connection": func(d difference) bool {
		return d.direct.outcome == gotNoPort && d.last.outcome == gotError && d.last.bytes == 0
	},
	"One side sends TCP urgent data (`MSG_OOB`), as Telnet does": func(d difference) bool {
		return d.hasAction(d.reader().other(), doUrgent) && d.meshed.bytes == d.direct.bytes-1 && d.meshed.outcome == d.direct.outcome
	},
	"An HTTP/1 client half-closes, as `nc -N` does, and the response takes more than a second": func(d difference) bool {
		return d.hasAction(clientSide, doHangUp) && d.isSlow() && d.reader() == clientSide && d.meshed.outcome == gotError
	},
	"An application closes the connection or stream before its response is complete": func(d difference) bool {
		return d.kind.isHTTP() && d.hasAction(serverSide, doClose, doDie, doReset) && d.reader() == clientSide &&
			(d.meshed.outcome == gotRefusal || d.meshed.outcome == gotError && d.isShorter())
	},
	"An HTTP/1.1 response begins before the request is complete": func(d difference) bool {
		return d.kind == http1Body && d.reader() == clientSide && (d.isEarly(doWrite) || d.isEarly(doFinish)) &&
			(d.meshed.outcome == gotLast && d.meshed.bytes == d.direct.bytes || d.meshed.outcome == gotError && d.lacksEnd(maxUnflushed))
	},
	"An HTTP/1.1 response is complete while the client is still sending, as with an early 413": func(d difference) bool {
		return d.kind == http1Body && d.reader() == clientSide && d.isEarly(doFinish) && d.hasAction(clientSide, doWrite, doFlood) &&
			d.meshed.outcome == gotError && d.direct.bytes > 32<<10
	},
}

// Generated HTTP requests have the same results on a direct connection and through two Envoys, except for the documented
// differences. -run 'TestWireDifferentialHTTP/h2/7$' repeats one seed.
func TestWireDifferentialHTTP(t *testing.T) {
	t.Parallel()
	seeds := uint64(150)
	if testing.Short() {
		seeds = 12
	}
	n := startTwoNodes(t, nil)
	// The scripts mostly wait, so more of them run concurrently than -parallel would allow. A testbed runs one at a time,
	// because Envoy would let concurrent requests share an HTTP/2 connection.
	idle := make(chan *testbed, 10)
	for i := range byte(cap(idle)) {
		idle <- n.addTestbed(i+1, 0)
	}
	var wg sync.WaitGroup
	for seed := range seeds {
		for _, k := range []kind{http1Body, h2cBody, h2Body} {
			b := <-idle
			wg.Go(func() {
				t.Run(fmt.Sprintf("%s/%d", k, seed), func(t *testing.T) {
					b.compareScripts(t, generateRequests(k, seed), byMeshName, byClusterIP, byPodAddress)
				})
				idle <- b
			})
		}
	}
	wg.Wait()
}

func (b *testbed) compareScripts(t *testing.T, scripts []script, routes ...route) {
	t.Helper()
	direct, err := b.runScripts(t.Context(), scripts, directly)
	if err != nil {
		t.Fatalf("%s: %v: %v", directly, err, scripts)
	}
	var running sync.WaitGroup
	defer running.Wait()
	for _, r := range routes {
		running.Go(func() { t.Run(string(r), func(t *testing.T) { b.compareRoute(t, scripts, direct, r) }) })
		if scripts[0].kind.isHTTP() {
			running.Wait()
		}
	}
}

func (b *testbed) compareRoute(t *testing.T, scripts []script, direct [][]observation, r route) {
	t.Helper()
	meshed, err := b.runScripts(t.Context(), scripts, r)
	if err != nil {
		t.Fatalf("%v: %v", err, scripts)
	}
	for i, sc := range scripts {
		if d, found := findDifference(sc, direct[i], meshed[i]); found && !d.isAccepted(t, r) {
			t.Errorf("%s: step %d, %s: %d bytes and %s directly, %d bytes and %s through the mesh (finally %s), in script %d: %s %v", t.Name(),
				d.direct.index, d.direct.step, d.direct.bytes, d.direct.outcome, d.meshed.bytes, d.meshed.outcome, d.last.outcome, i, sc.framing, sc.steps)
		}
	}
}

// findDifference returns the first observation that differs or is fatal. The later ones follow from it.
func findDifference(sc script, direct, meshed []observation) (d difference, found bool) {
	for i, o := range direct {
		if o != meshed[i] || o.outcome.isFatal() {
			sc.steps = sc.steps[:o.index]
			return difference{script: sc, direct: o, meshed: meshed[i], last: meshed[len(meshed)-1]}, true
		}
	}
	return d, false
}

func (d difference) isAccepted(t *testing.T, r route) bool {
	t.Helper()
	return !d.direct.outcome.isFatal() && !d.meshed.outcome.isFatal() && (d.isLostDirectly() || d.isDocumented(t) || d.isDueToPeer(r))
}

func (d difference) isDocumented(t *testing.T) bool {
	t.Helper()
	for _, row := range slices.Sorted(maps.Keys(documentedDifferences)) {
		if documentedDifferences[row](d) {
			t.Logf("%s (%d of %d bytes)", row, d.meshed.bytes, d.direct.bytes)
			return true
		}
	}
	return false
}

// The differential test has exactly the exceptions that docs/reference/protocols.md lists.
func TestDifferencesAreDocumented(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/reference/protocols.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Differences from a direct connection\n")
	section, _, _ = strings.Cut(section, "\n#")
	var rows []string
	for line := range strings.Lines(section) {
		first, _, _ := strings.Cut(line, " | ")
		if row, ok := strings.CutPrefix(first, "| "); ok && row != "Situation" {
			rows = append(rows, row)
		}
	}
	slices.Sort(rows)
	if want := slices.Sorted(maps.Keys(documentedDifferences)); !slices.Equal(rows, want) {
		t.Errorf("the page has the rows\n%s\n\nand the test\n%s", strings.Join(rows, "\n"), strings.Join(want, "\n"))
	}
}

// A client learns without a long delay that the application has closed an upgraded connection or died
// during a response. It gets all data before a close, even if it first reads nothing for a while.
func TestWireApplicationCloses(t *testing.T) {
	t.Parallel()
	const size = 20 << 20
	pauses := 20
	if testing.Short() {
		pauses = 3
	}
	pause := slices.Repeat([]step{{clientSide, doPause, 0}}, pauses)
	drain := step{clientSide, doDrain, 0}
	open := []step{{serverSide, doOpen, 0}, {clientSide, doOpen, 0}}
	n := startTwoNodes(t, nil)
	var wg sync.WaitGroup
	for i, tt := range []struct {
		script
		want observation
	}{
		{script{kind: upgraded, steps: slices.Concat(open, []step{{serverSide, doWrite, 5}, {serverSide, doClose, 0}})}, observation{drain, 0, 5, gotEOF}},
		{script{kind: http1Body, framing: byChunks, steps: []step{
			{clientSide, doFinish, 0}, {serverSide, doDrain, 0}, {serverSide, doWrite, 5}, {clientSide, doRead, 5}, {serverSide, doDie, 0},
		}}, observation{drain, 0, 0, gotError}},
		{script{kind: upgraded, steps: slices.Concat(open, []step{{serverSide, doWrite, size}, {serverSide, doClose, 0}}, pause)}, observation{drain, 0, size, gotEOF}},
		{script{kind: http1Body, framing: byClose, steps: append([]step{
			{clientSide, doFinish, 0}, {serverSide, doDrain, 0}, {serverSide, doWrite, size}, {serverSide, doFinish, 0},
		}, pause...)}, observation{drain, 0, size, gotLast}},
	} {
		b := n.addTestbed(byte(i+1), 0)
		wg.Go(func() {
			tt.want.index, tt.steps = len(tt.steps), append(tt.steps, drain)
			if got, err := b.runScripts(t.Context(), []script{tt.script}, byMeshName); err != nil || got[0][len(got[0])-1] != tt.want {
				t.Errorf("%v: got %v, %v, want finally %v", tt.script, got, err, tt.want)
			}
		})
	}
	wg.Wait()
}

// stretchCloseDelay turns a close delay of more than a second into an hour. A late close then
// fails a test without any assertion about time.
func stretchCloseDelay(tb testing.TB, r proto.Message) {
	tb.Helper()
	l, _ := r.(*listenerv3.Listener)
	for _, chain := range l.GetFilterChains() {
		for _, filter := range chain.GetFilters() {
			hcm := new(hcmv3.HttpConnectionManager)
			if !filter.GetTypedConfig().MessageIs(hcm) {
				continue
			}
			err := filter.GetTypedConfig().UnmarshalTo(hcm)
			if hcm.GetDelayedCloseTimeout().AsDuration() > time.Second {
				hcm.DelayedCloseTimeout = durationpb.New(time.Hour)
			}
			if err = errors.Join(err, filter.GetTypedConfig().MarshalFrom(hcm)); err != nil {
				tb.Fatal(err)
			}
		}
	}
}
