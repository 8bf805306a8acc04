package collect

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A Recorder remembers a caller for the Window, and limits the length of its ID.
func TestRecorder(t *testing.T) {
	t.Parallel()
	var r Recorder
	pod := newPod(t, "one", "", "").Pod
	huge := "spiffe://b/" + strings.Repeat("x", 100_000)
	var all sync.WaitGroup
	for _, id := range []string{openFrom("a", 0).ID, openFrom("a", 0).ID, "", huge} {
		all.Go(func() { r.RecordOpen(pod, model.OpenCall{Port: 5432, CallerID: id, At: noon()}) })
		all.Go(func() { r.ListOpen(noon()) })
	}
	all.Wait()
	got, incomplete := r.ListOpen(noon().Add(audit.Window))
	long := OpenCaller{Service: payments(), Port: 5432, ID: huge[:maxID]}
	if len(got) != 2 || !got[openFrom("a", 5432)].Equal(noon()) || got[long].IsZero() || len(incomplete) > 0 {
		t.Errorf("got %.200v, incomplete: %q", got, incomplete)
	}
	if got, _ := r.ListOpen(noon().Add(audit.Window + time.Second)); len(got) > 0 {
		t.Errorf("%d callers remain after the window", len(got))
	}
}

// A full Recorder says so, keeps updating the callers that it has, and has room again when they expire. Another namespace
// loses no caller.
func TestRecorderIsBounded(t *testing.T) {
	t.Parallel()
	var r Recorder
	pod := newPod(t, "one", "", "").Pod
	record := func(account string, at time.Time) {
		r.RecordOpen(pod, model.OpenCall{Port: 5432, CallerID: openFrom(account, 0).ID, At: at})
	}
	for i := range maxOpenCallers + 1 {
		record(strconv.Itoa(i), noon())
	}
	other := pod
	other.Namespace = "other"
	r.RecordOpen(other, model.OpenCall{Port: 5432, CallerID: openFrom("a", 0).ID, At: noon()})
	if got, incomplete := r.ListOpen(noon()); len(got) != maxOpenCallers+1 || !slices.Equal(incomplete, []string{"shop"}) {
		t.Errorf("got %d callers, incomplete: %q", len(got), incomplete)
	}
	if got := r.ListExcesses(noon()); len(got) != 1 || got[0].Namespace != "shop" || !strings.Contains(got[0].Message, "20000") {
		t.Errorf("the excesses are %v", got)
	}
	record("0", noon().Add(audit.Window/2))
	later := noon().Add(audit.Window + time.Second)
	record("new", later)
	if got, incomplete := r.ListOpen(later); len(got) != 2 || len(incomplete)+len(r.ListExcesses(later)) > 0 {
		t.Errorf("later, got %d callers, incomplete: %q", len(got), incomplete)
	}
}
