package attach

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The pin of a deleted pod is removed by the second sweep after the DEL. Pins with a pod or a note stay, even if the
// note is unreadable.
func TestOrphanPins(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("attached", "a", "10.1.0.2", multiPort()))
	for _, name := range []string{
		"attached-eth0", "left-eth0", "noted-eth0", "noted-eth0.attached.json", "unclear-eth0", "unclear-eth0.attached.json.unreadable", ".temporary",
	} {
		if err := os.WriteFile(filepath.Join(m.cfg.NetnsDir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	removed := func() []string {
		return slices.DeleteFunc(w.listEvents(), func(event string) bool { return !strings.HasPrefix(event, "remove pin") })
	}
	m.files.sweepPins()
	if got := removed(); len(got) != 0 {
		t.Errorf("the first sweep has removed %v", got)
	}
	m.files.sweepPins()
	if diff := cmp.Diff([]string{"remove pin left-eth0"}, removed()); diff != "" {
		t.Errorf("the second sweep (-want +got):\n%s", diff)
	}
}

// A node that never had a mesh pod has no directory of pins, which is not worth a warning.
func TestSweepWithoutPinDirectory(t *testing.T) {
	t.Parallel()
	_, m := setupStandalone(t)
	var log strings.Builder
	m.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	m.cfg.NetnsDir, m.cfg.SpoolDir = filepath.Join(m.cfg.NetnsDir, "missing"), filepath.Join(m.cfg.SpoolDir, "missing")
	applyConfig(m)
	m.Sweep(t.Context())
	if log.Len() > 0 {
		t.Errorf("the sweep logged:\n%s", &log)
	}
}
