package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/netconf"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// hungDel never responds to a Del.
func hungDel() cnitest.Behavior {
	b := meshEveryPod()
	b.Del = func(ctx context.Context, _ *cniv1.DelRequest) (*cniv1.DelResponse, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return b
}

// With any CNI_NETNS and any state of the registrar, DEL succeeds in time, prints nothing,
// leaves nothing but one note if the registrar is unavailable, and can be repeated.
func TestDelBroken(t *testing.T) {
	regular := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(regular, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, netns := range []string{"", "/run/netns/gone", regular} {
		for _, agent := range []string{"up", "down", "hung"} {
			t.Run(fmt.Sprintf("netns %q, registrar %s", netns, agent), func(t *testing.T) {
				t.Parallel()
				n := newNode(t, meshEveryPod())
				pod, _ := n.mustAdd("c1", joins)
				pod.Unmount(t)
				switch agent {
				case "down":
					n.registrar.Stop()
				case "hung":
					n.shortenTimeout()
					n.registrar.Set(hungDel())
				}
				for range 2 {
					if stdout, code := n.runPlugin(commandEnv("DEL", "c1", netns), n.buildStdin(nil)); code != 0 || stdout != "" {
						t.Errorf("exit code %d, standard output %q", code, stdout)
					}
					n.wantFiles(n.netnsDir)
					if agent == "up" {
						n.wantFiles(n.spoolDir)
						continue
					}
					n.wantFiles(n.spoolDir, "c1-eth0.deleted.json")
				}
				if agent == "up" {
					return
				}
				want := &cniv1.DelRequest{Attachment: &cniv1.Attachment{ContainerId: "c1", Ifname: "eth0"}, Network: "net"}
				if d := cmp.Diff(want, n.readNote(n.spoolDir, "c1-eth0.deleted.json").GetDeleted(), protocmp.Transform()); d != "" {
					t.Errorf("note (-want +got):\n%s", d)
				}
			})
		}
	}
}

// A DEL of a pod's old sandbox that comes after the ADD of its new one does not affect the
// new one.
func TestDelStale(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	_, oldPod := n.mustAdd("c1", joins)
	newer, _ := n.mustAdd("c2", joins)
	before := newer.Exec(t, "nft", "-s", "list", "ruleset")
	if err := n.del(oldPod); err != nil {
		t.Fatal(err)
	}
	n.releasePin("c1")
	n.wantFiles(n.netnsDir, "c2-eth0", "c2-eth0.attached.json")
	n.wantPinned("c2", newer)
	if got := newer.Exec(t, "nft", "-s", "list", "ruleset"); got != before {
		t.Errorf("rules of the new sandbox changed:\n%s", got)
	}
	dels := cnitest.RequestsOf[*cniv1.DelRequest](n.registrar)
	if len(dels) != 1 || dels[0].GetAttachment().GetContainerId() != "c1" {
		t.Errorf("DEL sent %v", dels)
	}
}

// At DEL, CNI_NETNS may be another pod's namespace by now, or the node's. Only the pin
// identifies ours.
func TestDelOtherNetns(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod, _ := n.mustAdd("c1", joins)
	other, _ := n.mustAdd("c2", joins)
	for _, netns := range []string{other.Path, "/proc/self/ns/net"} {
		stdout, code := n.runPlugin(commandEnv("DEL", "c1", netns), n.buildStdin(nil))
		if code != 0 || stdout != "" { // skel's code 8 is dropped on DEL
			t.Errorf("%s: exit code %d, standard output %q", netns, code, stdout)
		}
	}
	if !other.HasTable(t, "inet portolan") {
		t.Error("the other pod's capture is gone")
	}
	if pod.HasTable(t, "inet portolan") {
		t.Error("our own capture is still there")
	}
	n.wantFiles(n.netnsDir, "c2-eth0", "c2-eth0.attached.json")
}

// DEL of a container that was never added, five times.
func TestDelUnknown(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	for range 5 {
		if stdout, code := n.runPlugin(commandEnv("DEL", "never", ""), n.buildStdin(nil)); code != 0 || stdout != "" {
			t.Errorf("exit code %d, standard output %q", code, stdout)
		}
	}
	n.wantNothing()
}

// DEL needs no prevResult, annotations or arguments, and none of the plugin's fields has to be valid.
func TestDelNeedsLittle(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		more map[string]any
		args string
	}{
		"no prevResult":             {nil, ""},
		"empty prevResult":          {map[string]any{"prevResult": map[string]any{}}, ""},
		"old prevResult":            {map[string]any{"prevResult": map[string]any{"cniVersion": "0.3.1", "ips": []any{}}}, ""},
		"damaged prevResult":        {map[string]any{"prevResult": "x"}, ""},
		"bad fields":                {map[string]any{"timeoutSeconds": "x", "bypassNamespaces": 5, "runtimeConfig": []any{}}, ""},
		"bad arguments":             {nil, "junk"},
		"bypassed since":            {map[string]any{"bypassNamespaces": []string{"shop"}}, "K8S_POD_NAMESPACE=shop"},
		"annotated since":           {map[string]any{"runtimeConfig": map[string]any{"io.kubernetes.cri.pod-annotations": out}}, ""},
		"attachments of another GC": {map[string]any{"cni.dev/valid-attachments": 1}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, meshEveryPod())
			n.mustAdd("c1", joins)
			e := commandEnv("DEL", "c1", "")
			e["CNI_ARGS"] = tc.args
			if stdout, code := n.runPlugin(e, n.buildStdin(tc.more)); code != 0 || stdout != "" {
				t.Errorf("exit code %d, standard output %q", code, stdout)
			}
			n.wantNothing()
			if got := cnitest.RequestsOf[*cniv1.DelRequest](n.registrar); len(got) != 1 {
				t.Errorf("the registrar received %d DELs, want 1", len(got))
			}
		})
	}
}

// DEL of a pod that is passed through does not call the registrar, and leaves no note if it
// is unavailable.
func TestDelPassedThrough(t *testing.T) {
	t.Parallel()
	n := newNodeWithout(t)
	for _, args := range []string{"K8S_POD_NAMESPACE=kube-system", "K8S_POD_NAMESPACE=portolan-system"} {
		e := commandEnv("DEL", "c1", "")
		e["CNI_ARGS"] = args
		if stdout, code := n.runPlugin(e, n.buildStdin(nil)); code != 0 || stdout != "" {
			t.Errorf("exit code %d, standard output %q", code, stdout)
		}
	}
	n.wantNothing()
}

// The runtime keeps a pod's network configuration, so DELs continue after an uninstallation. They leave nothing.
func TestDelAfterUninstall(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod, _ := n.mustAdd("c1", joins)
	n.registrar.Stop()
	if err := os.Remove(spool.MarkerPath(n.netnsDir)); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if stdout, code := n.runPlugin(commandEnv("DEL", "c1", pod.Path), n.buildStdin(nil)); code != 0 || stdout != "" {
			t.Errorf("exit code %d, standard output %q", code, stdout)
		}
		n.wantNothing(pod)
	}
	if _, err := os.Lstat(n.spoolDir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the spool exists: %v", err)
	}
}

// A pod that its annotations kept out of the mesh when it started may have joined since: the
// registrar gets its DEL.
func TestDelJoinedLater(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	if stdout, code := n.runPlugin(commandEnv("DEL", "c1", ""), n.addStdin(out)); code != 0 || stdout != "" {
		t.Errorf("exit code %d, standard output %q", code, stdout)
	}
	if got := cnitest.RequestsOf[*cniv1.DelRequest](n.registrar); len(got) != 1 {
		t.Errorf("the registrar received %d DELs, want 1", len(got))
	}
}

// If not even a note can be written, DEL still succeeds. The attached note stays without
// its pin, by which the registrar recognizes an orphan.
func TestDelWithoutSpool(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod, _ := n.mustAdd("c1", joins)
	n.registrar.Stop()
	if err := os.WriteFile(n.spoolDir, nil, 0o600); err != nil { // a file where the directory belongs
		t.Fatal(err)
	}
	stdout, code := n.runPlugin(commandEnv("DEL", "c1", pod.Path), n.buildStdin(nil))
	if code != 0 || stdout != "" {
		t.Errorf("exit code %d, standard output %q", code, stdout)
	}
	n.wantFiles(n.netnsDir, "c1-eth0.attached.json")
	if !strings.Contains(n.stderr.String(), "cannot write the DEL note") {
		t.Errorf("standard error does not mention it: %s", n.stderr.String())
	}
	if err := os.Remove(n.spoolDir); err != nil {
		t.Fatal(err)
	}
	if _, code := n.runPlugin(commandEnv("DEL", "c1", ""), n.buildStdin(nil)); code != 0 {
		t.Errorf("the next DEL: exit code %d", code)
	}
	n.wantFiles(n.netnsDir)
	n.wantFiles(n.spoolDir, "c1-eth0.deleted.json")
}

// DEL succeeds whatever the registrar returns; after an error it leaves a note.
func TestDelRegistrarErrors(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.Internal, codes.PermissionDenied, codes.InvalidArgument, codes.Unavailable, codes.Unimplemented} {
		t.Run(code.String(), func(t *testing.T) {
			b := meshEveryPod()
			b.Del = func(context.Context, *cniv1.DelRequest) (*cniv1.DelResponse, error) {
				return nil, status.Error(code, "no")
			}
			n := newNode(t, b)
			_, rt := n.mustAdd("c1", joins)
			if err := n.del(rt); err != nil {
				t.Error(err)
			}
			n.wantFiles(n.netnsDir, "c1-eth0")
			n.wantFiles(n.spoolDir, "c1-eth0.deleted.json")
		})
	}
}

// DEL removes the capture only if the registrar has not: it did not know the pod, or
// failed.
func TestDelCaptureRemoved(t *testing.T) {
	t.Parallel()
	for _, removed := range []bool{true, false} {
		t.Run(fmt.Sprintf("removed=%v", removed), func(t *testing.T) {
			b := meshEveryPod()
			b.Del = func(context.Context, *cniv1.DelRequest) (*cniv1.DelResponse, error) {
				return &cniv1.DelResponse{CaptureRemoved: removed}, nil
			}
			n := newNode(t, b)
			pod, rt := n.mustAdd("c1", joins)
			if err := n.del(rt); err != nil {
				t.Error(err)
			}
			// This registrar responds without removing anything, so the table is left if DEL
			// trusts the response.
			if pod.HasTable(t, "inet portolan") != removed {
				t.Errorf("the table is there: %v", !removed)
			}
			n.releasePin("c1")
			n.wantNothing()
		})
	}
}

// DEL leaves the pin to the registrar if the runtime still has the namespace.
func TestDelKeepsPin(t *testing.T) {
	t.Parallel()
	b := meshEveryPod()
	b.Del = func(context.Context, *cniv1.DelRequest) (*cniv1.DelResponse, error) {
		return &cniv1.DelResponse{CaptureRemoved: true}, nil
	}
	n := newNode(t, b)
	_, rt := n.mustAdd("c1", joins)
	for range 2 { // runtimes repeat a DEL
		if err := n.del(rt); err != nil {
			t.Error(err)
		}
		n.wantFiles(n.netnsDir, "c1-eth0")
		n.wantFiles(n.spoolDir)
	}
}

// DEL of a pod that started unmeshed removes its note.
func TestDelRemovesUnmeshedNote(t *testing.T) {
	t.Parallel()
	n := newNodeWithout(t)
	_, rt := n.mustAdd("c1", plain)
	n.wantFiles(n.spoolDir, "c1-eth0.unmeshed.json")
	if err := n.del(rt); err != nil {
		t.Fatal(err)
	}
	n.wantFiles(n.spoolDir, "c1-eth0.deleted.json")
}

// After DEL, and after the runtime and the registrar removed their paths, nothing keeps the namespace: its
// interface is removed, and so is the other end.
func TestDelReleasesNetns(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod, outside := newPod(t), nettest.New(t)
	netnstest.Connect(t, "eth0",
		netnstest.End{In: pod.Namespace, Addrs: []string{"10.0.0.2/24"}},
		netnstest.End{In: outside.Namespace, Addrs: []string{"10.0.0.1/24"}})
	rt := sandboxOf("c1", pod.Path, joins)
	if _, err := n.add(rt); err != nil {
		t.Fatal(err)
	}
	if err := n.del(rt); err != nil {
		t.Fatal(err)
	}
	links := func() string { return outside.Exec(t, "ip", "-o", "link", "show", "type", "veth") }
	if links() == "" {
		t.Fatal("no interface before")
	}
	n.releasePin("c1")
	pod.Unmount(t)
	for deadline := time.Now().Add(time.Minute); links() != ""; time.Sleep(20 * time.Millisecond) { // the kernel removes it asynchronously
		if time.Now().After(deadline) {
			t.Fatalf("the namespace lives on: %s", links())
		}
	}
}

// After the plugin is killed at any step of ADD, the DEL that the runtime sends leaves
// nothing, and the plugin before us gets its DEL.
func TestKilledInAdd(t *testing.T) {
	for _, point := range []string{"noted", "pinned", "decided", "proven", "print"} {
		t.Run(point, func(t *testing.T) {
			n := newNode(t, meshEveryPod())
			n.path = bin.failpoints
			pod := newPod(t)
			rt := sandboxOf("c1", pod.Path, joins)
			t.Setenv("PORTOLAN_FAILPOINT", point+"=kill")
			if _, err := n.add(rt); err == nil || !strings.Contains(err.Error(), "killed") {
				t.Fatalf("ADD = %v, want a killed plugin", err)
			}
			t.Setenv("PORTOLAN_FAILPOINT", "")
			left := []string{"c1-eth0", "c1-eth0.attached.json"}
			if point == "noted" {
				left = left[1:]
			}
			n.wantFiles(n.netnsDir, left...)
			if err := n.del(rt); err != nil {
				t.Fatal(err)
			}
			n.releasePin("c1")
			n.wantNothing(pod)
			if got := n.primaryLog(); got != "ADD c1\nDEL c1\n" {
				t.Errorf("the plugin before us ran:\n%s", got)
			}
			if got := cnitest.RequestsOf[*cniv1.DelRequest](n.registrar); len(got) != 1 {
				t.Errorf("the registrar received %d DELs, want 1", len(got))
			}
		})
	}
}

// A runtime's own timeout kills the plugin during the call to the registrar (libcni sends SIGKILL when its context
// is done). The registrar sees the call canceled, and DEL cleans up.
func TestCanceledInAdd(t *testing.T) {
	t.Parallel()
	held, ended := make(chan struct{}), make(chan struct{})
	b := meshEveryPod()
	b.Add = func(ctx context.Context, _ *cniv1.AddRequest, send func(*cniv1.AddResponse) error) error {
		if err := send(meshedResponse()); err != nil {
			return err
		}
		close(held)
		<-ctx.Done()
		close(ended)
		return ctx.Err()
	}
	n := newNode(t, b)
	pod := newPod(t)
	rt := sandboxOf("c1", pod.Path, joins)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-held
		cancel()
	}()
	if _, err := n.cniConfig().AddNetworkList(ctx, n.confList(), rt); err == nil {
		t.Fatal("ADD succeeded")
	}
	<-ended
	if err := n.del(rt); err != nil {
		t.Fatal(err)
	}
	n.releasePin("c1")
	n.wantNothing(pod)
}

// Fifty pods are added concurrently, each by a separate process, and then deleted.
func TestParallelPods(t *testing.T) {
	n := newNode(t, meshEveryPod())
	n.conf["timeoutSeconds"] = 60 // fifty concurrent processes
	stdin := n.addStdin(joins)
	type result struct {
		out  string
		code int
	}
	pods := make([]*nettest.Namespace, 50)
	for i := range pods {
		pods[i] = newPod(t)
	}
	for _, command := range []string{"ADD", "DEL"} {
		results := make(chan result, len(pods))
		for i, pod := range pods {
			go func() {
				own := *n // a separate buffer for standard error
				out, code := own.runPlugin(commandEnv(command, fmt.Sprintf("c%d", i), pod.Path), stdin)
				results <- result{out, code}
			}()
		}
		for range pods {
			if r := <-results; r.code != 0 || command == "ADD" && !json.Valid([]byte(r.out)) {
				t.Errorf("%s: exit code %d: %s", command, r.code, r.out)
			}
		}
		if command == "ADD" {
			if got := len(n.listFiles(n.netnsDir)); got != 100 {
				t.Errorf("%d files beside the pins, want 100", got)
			}
		}
	}
	for i := range pods {
		n.releasePin(fmt.Sprint("c", i))
	}
	n.wantNothing(pods...)
	if text, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Count(string(text), " "+n.netnsDir+" ") != 1 {
		t.Errorf("the pin directory is mounted %d times, %v", strings.Count(string(text), " "+n.netnsDir+" "), err)
	}
}

// A held lock of iptables does not matter: the plugin does not run iptables.
func TestXtablesLock(t *testing.T) {
	lock, err := os.Create("/run/xtables.lock")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lock.Close() }()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	n := newNode(t, meshEveryPod())
	// A plugin that waited for the lock only for a while would still succeed, so stubs record any call.
	stubs := t.TempDir()
	calls := filepath.Join(stubs, "calls")
	for _, name := range []string{"iptables", "ip6tables", "iptables-restore", "ip6tables-restore", "iptables-save", "ip6tables-save"} {
		if err := os.WriteFile(filepath.Join(stubs, name), []byte("#!/bin/sh\necho \"$0\" >>"+calls+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", stubs+":"+os.Getenv("PATH"))
	_, rt := n.mustAdd("c1", joins)
	if err := n.del(rt); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(calls); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the plugin ran %q, %v", text, err)
	}
}

// The registrar's marker is inside the pin directory if its flag ends with a slash. The configuration need not agree.
func TestDelFindsMarkerOfEitherSpelling(t *testing.T) {
	t.Parallel()
	for _, spellings := range [][2]string{{"/", ""}, {"", "/"}} {
		dir := filepath.Join(t.TempDir(), "netns")
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(spool.MarkerPath(dir+spellings[0]), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if !hasRegistrarRun(netconf.Config{NetnsDir: dir + spellings[1]}) {
			t.Errorf("the marker is not found with the suffixes %q", spellings)
		}
	}
}

// The table aether_capture belongs to another mesh, so it outlives ADD and DEL, with or without a registrar.
func TestTableOfOtherMesh(t *testing.T) {
	t.Parallel()
	for name, isUninstalled := range map[string]bool{"installed": false, "uninstalled": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, pod := newNode(t, meshEveryPod()), newPod(t)
			rt := sandboxOf("c1", pod.Path, joins)
			pod.Exec(t, "nft", "add table inet aether_capture")
			if _, err := n.add(rt); err != nil || !pod.HasTable(t, "inet portolan") || !pod.HasTable(t, "inet aether_capture") {
				t.Fatalf("ADD returned %v, and left:\n%s", err, pod.Exec(t, "nft", "list tables"))
			}
			if isUninstalled {
				n.registrar.Stop()
				if err := os.Remove(spool.MarkerPath(n.netnsDir)); err != nil {
					t.Fatal(err)
				}
			}
			if err := n.del(rt); err != nil || pod.HasTable(t, "inet portolan") || !pod.HasTable(t, "inet aether_capture") {
				t.Errorf("DEL returned %v, and left:\n%s", err, pod.Exec(t, "nft", "list tables"))
			}
		})
	}
}
