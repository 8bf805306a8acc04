// Package late contains runs of `podserver call` that miss their rate. scripts/tools/faults.sh checks what CI makes of
// them, so some must fail.
package late

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/expect"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func TestNoCallFails(t *testing.T)    { runLate(t, 100) }
func TestLaterCallsFail(t *testing.T) { runLate(t, 50) }
func TestAllCallsFail(t *testing.T)   { runLate(t, 0) }

// runLate makes 100 calls in four seconds, and stalls the caller after the first. The server responds with 503 once it
// has served the given number of calls.
func runLate(t *testing.T, served int64) {
	t.Helper()
	var received atomic.Int64
	server := httptest.NewUnstartedServer(nil)
	address := netip.MustParseAddrPort(server.Listener.Addr().String())
	origin := answer.Origin{Pod: "server", Port: address.Port()}
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if received.Add(1) > served {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		for header := range slices.Chunk(origin.Headers(), 2) {
			w.Header().Set(header[0], header[1])
		}
	})
	server.Start()
	defer server.Close()

	log := filepath.Join(t.TempDir(), "calls")
	caller := programtest.Start(t, log, repo.Path("bin/podserver"), "call", "-duration=2m", server.URL+"?rate=25&calls=100")
	wait.Until(t, "the first call", func() bool { return received.Load() > 0 })
	caller.Signal(t, syscall.SIGSTOP)
	time.Sleep(500 * time.Millisecond) // the stall
	caller.Signal(t, syscall.SIGCONT)
	<-caller.Ended()

	printed, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	report := expect.NewReport(expect.Timeline{Spans: []expect.Span{{Pod: origin.Pod, Ports: []uint16{origin.Port}}}})
	for line := range strings.Lines(string(printed)) {
		var call answer.Call
		if err := json.Unmarshal([]byte(line), &call); err != nil {
			t.Fatalf("the caller printed %q: %v", line, err)
		}
		report.Add(call)
	}
	expect.Record(t, report.Err())
}
