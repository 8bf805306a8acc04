package handover

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// Every pod migrates handshakes while the registrar restarts, and has its own setting again afterward.
func TestMigrationKeepsPodsSetting(t *testing.T) {
	t.Parallel()
	off, on := netnstest.New(t), netnstest.New(t)
	set := func(pod *netnstest.Namespace) {
		pod.Do(t, func() error { return os.WriteFile("/"+migrationSysctl, []byte("1"), 0) })
	}
	want := func(when, values string) {
		t.Helper()
		if got := off.Exec(t, "cat", "/"+migrationSysctl) + on.Exec(t, "cat", "/"+migrationSysctl); strings.Join(strings.Fields(got), " ") != values {
			t.Errorf("%s: the pods have %q, want %s", when, got, values)
		}
	}
	pods := []model.Pod{
		{Key: model.AttachmentKey{ContainerID: "off", IfName: "eth0"}, Netns: off.Path},
		{Key: model.AttachmentKey{ContainerID: "off", IfName: "net1"}, Netns: off.Path},
		{Key: model.AttachmentKey{ContainerID: "on", IfName: "eth0"}, Netns: on.Path},
	}
	cfg := Config{
		Envoys: connected{{}}, Pods: func() []model.Pod { return pods }, MigrationDir: filepath.Join(t.TempDir(), "migration"),
		Log: slog.New(slog.DiscardHandler),
	}
	restart := func() {
		t.Helper()
		New(cfg).ExpectNewSockets() // a registrar that exits before its Envoy is configured
		next := New(cfg)
		next.ExpectNewSockets()
		want("during a restart", "1 1")
		synctest.Test(t, func(t *testing.T) { next.AwaitNewSockets(t.Context()) })
	}
	set(on)
	restart()
	want("after a restart", "0 1")
	set(off)
	restart()
	want("after the first pod has changed its setting", "1 1")
}
