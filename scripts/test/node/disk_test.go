package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const stateDir = "/var/lib/portolan"

// smallDisk mounts a small file system at the state directory, until the test ends. It must be called before the node
// is started.
func smallDisk(t *testing.T) {
	t.Helper()
	if err := unix.Mount("tmpfs", stateDir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0700,size=2m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(stateDir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// fillDisk fills the state directory's disk, and returns a function that frees the space again.
func fillDisk(t *testing.T) func() {
	t.Helper()
	path := filepath.Join(stateDir, "in-the-way")
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for block := make([]byte, 4096); err == nil; {
		_, err = file.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	return func() {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

// wantRefused adds a pod and fails the test unless ADD fails with this code and these words.
func wantRefused(t *testing.T, n *node.Node, spec node.PodSpec, code uint, words ...string) {
	t.Helper()
	p, err := n.AddPod(t.Context(), spec)
	if err == nil {
		t.Errorf("%s was added", spec.Name)
		if err := p.Delete(t.Context()); err != nil {
			t.Error(err)
		}
		return
	}
	got, text := node.CNIError(err)
	if got != code {
		t.Errorf("ADD: code %d (%v), want %d", got, err, code)
	}
	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Errorf("ADD fails with %q, want %q in it", text, word)
		}
	}
	t.Logf("ADD: %s", text)
}

// With a full disk, ADD fails with the path and the fix, DEL succeeds, no request fails, and the processes can
// restart. Once space is available again, everything is stored. No pod is lost, and deleted pods do not reappear.
func TestDiskFull(t *testing.T) {
	smallDisk(t)
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	deleted := addPod(t, n, multiPort("payments-2"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 2)
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.Status != 200 {
		t.Fatalf("before: %s (%v)", got, err)
	}
	traffic := callPayments(t, client)
	free := fillDisk(t)

	// A small record could still fit into a free page of the file.
	large := multiPort("payments-3")
	for i := range 30 {
		large.Annotations[fmt.Sprintf("metadata.endpoint.aether.io/key-%d", i)] = strings.Repeat("x", 250)
	}
	wantRefused(t, n, large, 11, stateFile, "no space left", "free space on the file system of "+stateDir)
	// DEL drains the pod; its server must run until then.
	if err := errors.Join(deleted.Del(t.Context()), deleted.Delete(t.Context())); err != nil {
		t.Errorf("DEL: %v", err)
	}
	waitHealthy(t, n, 8080, 1)
	wait.Output(t, readyTimeout, n.DNS.Log, "level=ERROR.*"+stateDir+`/dns\.json.*no space left`)
	wait.Output(t, readyTimeout, n.Registrar.Log, regexp.QuoteMeta(stateFile)+".*no space left.*free space")
	traffic()

	// Both processes restart on the full disk and still have their state.
	for _, p := range []struct {
		process *node.Process
		start   func() error
	}{
		{n.DNS, func() error { return n.StartDNS(t.Context()) }},
		{n.Registrar, func() error { return errors.Join(n.StartRegistrar(t.Context()), n.WaitReady(t.Context())) }},
	} {
		if err := errors.Join(p.process.Kill(), p.start()); err != nil {
			t.Fatal(err)
		}
		awaitServed(t, client)
	}
	waitHealthy(t, n, 8080, 1)
	wantPods(t, n, "payments-1", "client")
	wantRefused(t, n, large, 11, stateFile, "no space left", "free space")

	traffic = callPayments(t, client)
	free()
	addPod(t, n, large)
	waitHealthy(t, n, 8080, 2)
	wait.Output(t, readyTimeout, n.DNS.Log, "level=INFO.*table is saved again.*"+stateDir+`/dns\.json`)
	if err := errors.Join(n.Registrar.Kill(), n.StartRegistrar(t.Context()), n.WaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t, n, 8080, 2)
	wantPods(t, n, "payments-1", "client", "payments-3")
	traffic()
}

// With a read-only state directory, the registrar does not start, and its log names the directory and the fix. Envoy
// and the mesh DNS continue to serve. Once the directory is writable again, the registrar starts with all its state.
func TestReadOnlyState(t *testing.T) {
	smallDisk(t)
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.Status != 200 {
		t.Fatalf("before: %s (%v)", got, err)
	}
	awaitTable(t, client)
	traffic := callPayments(t, client)
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	remountState(t, unix.MS_RDONLY)
	t.Cleanup(func() { remountState(t, 0) }) // the node removes its files afterward
	if err := n.Registrar.Start(); err != nil {
		t.Fatal(err)
	}
	wait.Output(t, readyTimeout, n.Registrar.Log, regexp.QuoteMeta(stateFile)+".*read-only file system.*make "+stateDir+" writable")
	wait.Within(t, readyTimeout, func() string {
		if n.Registrar.Running() {
			return "the registrar runs"
		}
		return ""
	})
	traffic()
	// The mesh DNS restarts with the table that it saved before.
	if err := errors.Join(n.DNS.Kill(), n.StartDNS(t.Context())); err != nil {
		t.Fatal(err)
	}
	awaitServed(t, client)
	wantRefused(t, n, multiPort("payments-2"), 11, "registrar is unavailable", "registrar run")
	traffic = callPayments(t, client)
	remountState(t, 0)
	if err := errors.Join(n.StartRegistrar(t.Context()), n.WaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	addPod(t, n, multiPort("payments-2"))
	waitHealthy(t, n, 8080, 2)
	wantPods(t, n, "payments-1", "client", "payments-2")
	traffic()
}

// remountState changes whether the state directory is writable. It retries while a process has a file there open for
// writing.
func remountState(t *testing.T, flags uintptr) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if err := unix.Mount("", stateDir, "", unix.MS_REMOUNT|unix.MS_NOSUID|unix.MS_NODEV|flags, ""); err != nil {
			return err.Error()
		}
		return ""
	})
}

// awaitServed waits until a DNS lookup and a request from the pod succeed.
func awaitServed(t *testing.T, client *node.Pod) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.Status != 200 {
			return fmt.Sprintf("%s (%v)", got, err)
		}
		return ""
	})
}

// wantPods fails the test unless exactly these pods are attached.
func wantPods(t *testing.T, n *node.Node, names ...string) {
	t.Helper()
	status, err := n.RegistrarStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want, got := map[string]int{}, map[string]int{}
	for _, name := range names {
		want[name]++
	}
	for _, a := range status.Attachments {
		got[a.Pod]++
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("pods attached (-want +got):\n%s", diff)
	}
}

// callPayments sends requests over persistent and new connections until the test calls the returned function.
func callPayments(t *testing.T, from *node.Pod) (stop func()) {
	t.Helper()
	const url = "http://payments.aether.internal/"
	loads := load.Group{load.Get(t, from, "-c", "4", "-rate", "50", url), load.Get(t, from, "-c", "4", "-rate", "50", "-keepalive=false", url)}
	return func() {
		t.Helper()
		// These requests are sent during the failure, however short it is.
		load.Get(t, from, "-n", "100", "-c", "4", "-keepalive=false", url).Stop(t, fromPayments())
		loads.Stop(t, fromPayments())
	}
}
