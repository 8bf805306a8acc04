package cli

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/api/cni/protected"
	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// uninstall removes everything that the mesh created on a node whose registrar was unavailable when the mesh was
// deleted. It refuses while a registrar runs.
func TestUninstallNode(t *testing.T) {
	n := newMeshedNode(t)
	n.pinPod(t, "c1-eth0")
	note := &cniv1.Note{UnixNanos: time.Now().UnixNano(), What: &cniv1.Note_Attached{Attached: &cniv1.AddRequest{
		Attachment: &cniv1.Attachment{ContainerId: "c1", Ifname: "eth0"}, Network: "net",
		Netns: filepath.Join(n.netns, "c1-eth0"), RuntimeNetns: n.pod.Path, Addresses: []string{"10.1.0.2"},
	}}}
	if err := spool.Write(n.netns, "c1-eth0.attached.json", note); err != nil {
		t.Fatal(err)
	}
	// This pod was adopted while running, so the plugin wrote no note for it.
	adopted := netnstest.New(t)
	apptest.StorePods(t, n.state, model.Pod{
		Key: model.AttachmentKey{ContainerID: "c2", IfName: "eth0"}, Netns: adopted.Path, RuntimeNetns: adopted.Path,
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.3")},
	})
	settings := podnet.Capture{VIPRanges: []netip.Prefix{netip.MustParsePrefix(flags.DefaultVIP4)}}.BuildConfig(model.Pod{}, model.TCPCapture{})
	filter, tokens := inbound.Filter{Token: 7}, inbound.Tokens{netip.MustParseAddr("10.1.0.3"): 7}
	for _, pod := range []*netnstest.Namespace{n.pod, adopted} {
		if err := errors.Join(capture.Apply(pod.Path, settings), filter.Apply(pod.Path), tokens.Apply()); err != nil {
			t.Fatal(err)
		}
	}
	n.pinPod(t, "stray-eth0") // left by an ADD that was killed between two steps
	n.copyMounts(t)
	for _, path := range []string{
		filepath.Join(n.spool, "c3-eth0.deleted.json.unreadable"), filepath.Join(n.run, "registrar.started"),
		filepath.Join(n.state, state.CADir, "svids", "key.pem"), protected.Path(n.state), labeled.Path(n.state),
	} {
		apptest.WriteFile(t, path, "x")
	}

	running := n.openState(t)
	registrar.CheckRun(t, 1, "another registrar holds it", n.uninstall...)
	if text, err := os.ReadFile(n.list); err != nil || !strings.Contains(string(text), "portolan") {
		t.Errorf("refused, and the list is %s, %v", text, err)
	}
	if err := running.Close(); err != nil {
		t.Fatal(err)
	}

	registrar.CheckRun(t, 0, "continue without the mesh", n.uninstall...)
	if text, err := os.ReadFile(n.list); err != nil || string(text) != primaryList {
		t.Errorf("the list is %s, %v", text, err)
	}
	for _, pod := range []*netnstest.Namespace{n.pod, adopted} {
		if _, missing := errors.AsType[*capture.MissingError](capture.Verify(pod.Path, settings)); !missing {
			t.Errorf("%s still has a capture", pod.Path)
		}
		if left, err := filter.Verify(pod.Path); left || err != nil {
			t.Errorf("%s still has a packet filter: %v", pod.Path, err)
		}
	}
	if left, err := tokens.Verify(); left || err != nil {
		t.Errorf("the node still has tokens: %v", err)
	}
	for _, path := range []string{n.netns, n.spool, filepath.Join(n.run, "registrar.started"), filepath.Join(n.state, state.CADir), protected.Path(n.state), labeled.Path(n.state)} {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is left: %v", path, err)
		}
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil || strings.Contains(string(mounts), n.netns) {
		t.Errorf("mounts are left: %s, %v", mounts, err)
	}
	if pods := apptest.ReadAttachedPods(t, n.state); len(pods) != 0 {
		t.Errorf("still attached: %v", pods)
	}
	registrar.CheckRun(t, 0, "no network configuration has the plugin", n.uninstall...)
}

// The CA of a single machine, which others may trust, is kept with its corrupt copies,
// unless --remove-ca is set. Certificates and keys are always removed.
func TestUninstallKeepsTheCA(t *testing.T) {
	n := newMeshedNode(t)
	ca := filepath.Join(n.state, state.CADir)
	if _, err := identity.OpenCA(ca, "aether.internal", time.Now, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	files := func() string {
		var names []string
		entries, _ := os.ReadDir(ca)
		for _, e := range entries {
			names = append(names, e.Name())
		}
		return strings.Join(names, " ")
	}
	made := files()
	if made == "" {
		t.Fatal("the CA has no file")
	}
	root, err := os.ReadFile(filepath.Join(ca, made))
	if err != nil {
		t.Fatal(err)
	}
	apptest.WriteFile(t, filepath.Join(ca, made+".corrupt-20260101T000000Z"), "x")
	apptest.WriteFile(t, filepath.Join(ca, "svids", "key.pem"), "x")
	apptest.WriteFile(t, filepath.Join(ca, "roots.pem"), "x")
	registrar.CheckRun(t, 0, "the built-in CA is kept", n.uninstall...)
	if got, want := files(), made+" "+made+".corrupt-20260101T000000Z"; got != want {
		t.Errorf("left are %s, want %s", got, want)
	}
	if again, err := os.ReadFile(filepath.Join(ca, made)); err != nil || !bytes.Equal(again, root) {
		t.Errorf("the CA is another one: %v", err)
	}
	registrar.CheckRun(t, 0, ca+": removed", append(n.uninstall, "--remove-ca")...)
	if _, err := os.Lstat(ca); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the CA is left: %s, %v", files(), err)
	}
	registrar.CheckRun(t, 0, "continue without the mesh", append(n.uninstall, "--remove-ca")...)
}

// meshedNode is a node with everything that the mesh creates, in temporary directories.
type meshedNode struct {
	run, netns, spool, state, list string
	// pod is a pinned pod.
	pod *netnstest.Namespace
	// uninstall is the command line.
	uninstall []string
}

func newMeshedNode(t *testing.T) *meshedNode {
	t.Helper()
	dir := t.TempDir()
	n := &meshedNode{
		run: filepath.Join(dir, "run"), netns: filepath.Join(dir, "run", "netns"), spool: filepath.Join(dir, "run", "spool"),
		state: filepath.Join(dir, "state"), list: filepath.Join(dir, "net.d", "10-net.conflist"), pod: netnstest.New(t),
	}
	n.uninstall = []string{
		"uninstall", "--cni-conf-dir", filepath.Dir(n.list), "--cni-socket", filepath.Join(dir, "cni.sock"),
		"--netns-dir", n.netns, "--spool-dir", n.spool, "--state-dir", n.state,
	}
	apptest.WriteFile(t, n.list, strings.Replace(primaryList, `{"type": "bridge"}`, `{"type": "bridge"},`+"\n"+`    {"type":"portolan"}`, 1))
	if err := os.MkdirAll(n.netns, 0o750); err != nil {
		t.Fatal(err)
	}
	// As on a real node, the run directory is in a shared mount, and the plugin bind-mounts the pin directory onto
	// itself. Each pin therefore appears in both mounts.
	for _, dir := range []string{n.run, n.netns} {
		apptest.Mount(t, dir, dir, unix.MS_BIND)
		apptest.Mount(t, "", dir, unix.MS_SHARED)
	}
	return n
}

// pinPod pins the pod under a name, as the plugin does.
func (n *meshedNode) pinPod(t *testing.T, name string) {
	t.Helper()
	path := filepath.Join(n.netns, name)
	apptest.WriteFile(t, path, "")
	apptest.Mount(t, n.pod.Path, path, unix.MS_BIND)
}

// copyMounts creates a private copy of the run directory's mounts, as a container that mounts the runtime's directory
// would have.
func (n *meshedNode) copyMounts(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	apptest.Mount(t, dir, dir, unix.MS_BIND)
	apptest.Mount(t, "", dir, unix.MS_PRIVATE)
	apptest.Mount(t, n.run, dir, unix.MS_BIND|unix.MS_REC)
	apptest.Mount(t, "", dir, unix.MS_PRIVATE|unix.MS_REC)
}

// openState opens the state database, which a running registrar holds locked.
func (n *meshedNode) openState(t *testing.T) *bolt.DB {
	t.Helper()
	return apptest.OpenState(t, n.state)
}
