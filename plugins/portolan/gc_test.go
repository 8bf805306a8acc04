package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// envWithoutContainer returns the environment of a command without a container.
func envWithoutContainer(command string) map[string]string {
	return map[string]string{"CNI_COMMAND": command, "CNI_PATH": "/opt/cni/bin"}
}

func attachmentKeys(ids ...string) []map[string]string {
	list := []map[string]string{}
	for _, id := range ids {
		list = append(list, map[string]string{"containerID": id, "ifname": "eth0"})
	}
	return list
}

// c1 is alive, and the runtime removed c2's namespace. Without a list, in any form, GC does
// nothing. With one, under either key, it removes only c2. It sends exactly this list to
// the registrar.
func TestGC(t *testing.T) {
	t.Parallel()
	const key, oldKey = "cni.dev/valid-attachments", "cni.dev/attachments"
	for _, tc := range []struct {
		name   string
		more   map[string]any
		called bool
		valid  int
	}{
		{"no key", nil, false, 0},
		{"null", map[string]any{key: nil}, false, 0},
		{"empty", map[string]any{key: attachmentKeys()}, true, 0},
		{"c1", map[string]any{key: attachmentKeys("c1")}, true, 1},
		{"c1, old key", map[string]any{oldKey: attachmentKeys("c1")}, true, 1},
		{"c1, both keys", map[string]any{key: attachmentKeys("c1"), oldKey: attachmentKeys("c1")}, true, 1},
		{"c1 and c2", map[string]any{key: attachmentKeys("c1", "c2")}, true, 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := newNode(t, meshEveryPod())
			n.mustAdd("c1", joins)
			gone, _ := n.mustAdd("c2", joins)
			gone.Unmount(t)
			stdout, code := n.runPlugin(envWithoutContainer("GC"), n.buildStdin(tc.more))
			if code != 0 || stdout != "" {
				t.Errorf("exit code %d, standard output %q", code, stdout)
			}
			want := []string{"c1-eth0", "c1-eth0.attached.json"}
			if !tc.called || tc.valid == 2 {
				want = append(want, "c2-eth0", "c2-eth0.attached.json")
			}
			n.wantFiles(n.netnsDir, want...)
			n.wantFiles(n.spoolDir)
			got := cnitest.RequestsOf[*cniv1.GCRequest](n.registrar)
			if (len(got) == 1) != tc.called || tc.called && (len(got[0].GetValid()) != tc.valid || got[0].GetNetwork() != "net") {
				t.Errorf("the registrar received %v", got)
			}
		})
	}
}

// GC removes only attachments in its network whose namespace the runtime removed. An
// attachment stays, though no list contains it, if the runtime's path still leads to its
// namespace.
func TestGCScope(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	gone, _ := n.mustAdd("c1", joins)
	gone.Unmount(t)
	reused, _ := n.mustAdd("c2", joins) // the runtime's path leads to another namespace
	reused.Unmount(t)
	other := nettest.New(t)
	if err := os.Symlink(other.Path, reused.Path); err != nil {
		t.Fatal(err)
	}
	stdin := n.buildStdin(map[string]any{"name": "another", "cni.dev/valid-attachments": attachmentKeys()})
	if _, code := n.runPlugin(envWithoutContainer("GC"), stdin); code != 0 {
		t.Errorf("exit code %d", code)
	}
	n.wantFiles(n.netnsDir, "c1-eth0", "c1-eth0.attached.json", "c2-eth0", "c2-eth0.attached.json")
	if _, code := n.runPlugin(envWithoutContainer("GC"), n.buildStdin(map[string]any{"cni.dev/valid-attachments": attachmentKeys()})); code != 0 {
		t.Errorf("exit code %d", code)
	}
	n.wantFiles(n.netnsDir)
}

// GC also removes the notes of pods that started unmeshed, once their namespaces are gone.
func TestGCUnmeshedNotes(t *testing.T) {
	t.Parallel()
	n := newNodeWithout(t)
	n.mustAdd("c1", plain)
	gone, _ := n.mustAdd("c2", plain)
	gone.Unmount(t)
	n.registrar = cnitest.StartAt(t, n.socket, meshEveryPod())
	if _, code := n.runPlugin(envWithoutContainer("GC"), n.buildStdin(map[string]any{"cni.dev/valid-attachments": attachmentKeys()})); code != 0 {
		t.Errorf("exit code %d", code)
	}
	n.wantFiles(n.spoolDir, "c1-eth0.unmeshed.json")
}

// GC continues after an error and returns it at the end. If the registrar is unavailable it
// leaves notes. A malformed list removes nothing.
func TestGCErrors(t *testing.T) {
	t.Parallel()
	b := meshEveryPod()
	b.GC = func(context.Context, *cniv1.GCRequest) (*cniv1.GCResponse, error) {
		return nil, status.Error(codes.Unavailable, "not synced yet")
	}
	n := newNode(t, b)
	gone, _ := n.mustAdd("c1", joins)
	gone.Unmount(t)
	for _, bad := range []any{map[string]any{}, "x", attachmentKeys("../c1"), attachmentKeys("c1", "")} {
		stdout, code := n.runPlugin(envWithoutContainer("GC"), n.buildStdin(map[string]any{"cni.dev/valid-attachments": bad}))
		if code != 1 {
			t.Errorf("%v: exit code %d", bad, code)
		}
		wantDocument(t, stdout, 7, "attachments")
	}
	n.wantFiles(n.netnsDir, "c1-eth0", "c1-eth0.attached.json")
	stdout, code := n.runPlugin(envWithoutContainer("GC"), n.buildStdin(map[string]any{"cni.dev/valid-attachments": attachmentKeys()}))
	if code != 1 {
		t.Errorf("exit code %d", code)
	}
	wantDocument(t, stdout, 11, "not synced yet")
	n.wantFiles(n.netnsDir)
	n.wantFiles(n.spoolDir, "c1-eth0.deleted.json")
}

// Through libcni: it deletes the attachments in its cache that are not in the list, and
// then sends the list under both keys.
func TestGCThroughLibcni(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	n.mustAdd("c1", joins)
	_, _ = n.mustAdd("c2", joins)
	args := &libcni.GCArgs{ValidAttachments: []types.GCAttachment{{ContainerID: "c1", IfName: "eth0"}}}
	if err := n.cniConfig().GCNetworkList(t.Context(), n.confList(), args); err != nil {
		t.Fatal(err)
	}
	n.releasePin("c2")
	n.wantFiles(n.netnsDir, "c1-eth0", "c1-eth0.attached.json")
	if got := cnitest.RequestsOf[*cniv1.GCRequest](n.registrar); len(got) != 1 || len(got[0].GetValid()) != 1 {
		t.Errorf("the registrar received %v", got)
	}
}

// STATUS and VERSION, like GC, need no container. STATUS returns the registrar's response in
// time, and prints nothing if the registrar is ready.
func TestStatus(t *testing.T) {
	answer := func(r *cniv1.StatusResponse, err error) func(*node) {
		return func(n *node) {
			n.registrar = cnitest.StartAt(n.t, n.socket, cnitest.Behavior{Status: func(context.Context) (*cniv1.StatusResponse, error) { return r, err }})
		}
	}
	hungStatus := func(n *node) {
		n.registrar = cnitest.StartAt(n.t, n.socket, cnitest.Behavior{Status: func(ctx context.Context) (*cniv1.StatusResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}})
	}
	for _, tc := range []struct {
		name    string
		prepare func(*node)
		code    uint
		text    string
	}{
		{"ready", answer(&cniv1.StatusResponse{Ready: true}, nil), 0, ""},
		{"not ready", answer(&cniv1.StatusResponse{Reason: "kernel lacks nft redirect"}, nil), 50, "registrar is not ready: kernel lacks nft redirect"},
		{"running pods affected", answer(&cniv1.StatusResponse{Reason: "Envoy is not connected", Limited: true}, nil), 51, "running pods are affected: Envoy is not connected"},
		{"error", answer(nil, status.Error(codes.Internal, "x")), 50, " failed: check the log"},
		{"unavailable", func(*node) {}, 50, "nothing listens at"},
		{"hung call", hungStatus, 50, "did not respond in time"},
		{"hung socket", func(n *node) { n.startHungRegistrar() }, 50, "did not respond in time"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := newNodeWithout(t)
			tc.prepare(n)
			if stdout, code := n.runPlugin(envWithoutContainer("STATUS"), n.buildStdin(nil)); code != 0 || stdout != "" {
				t.Errorf("without reportStatus: exit code %d, standard output %q", code, stdout)
			}
			n.conf["reportStatus"] = true
			var stdout string
			var code int
			repeatIfLate(t, tc.text, func() string {
				stdout, code = n.runPlugin(envWithoutContainer("STATUS"), n.buildStdin(nil))
				return stdout
			})
			n.wantNothing()
			if tc.code == 0 {
				if code != 0 || stdout != "" {
					t.Errorf("exit code %d, standard output %q", code, stdout)
				}
				return
			}
			wantDocument(t, stdout, tc.code, tc.text)
			var err error
			repeatIfLate(t, tc.text, func() string {
				err = n.cniConfig().GetStatusNetworkList(commandContext(t), n.confList())
				return fmt.Sprint(err)
			})
			if e, ok := errors.AsType[*types.Error](err); !ok || e.Code != tc.code {
				t.Errorf("libcni: %v", err)
			}
		})
	}
}

// The error about a socket without access names the path, the kernel's error and the
// fix.
func TestStatusPermission(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	cmd := exec.CommandContext(t.Context(), filepath.Join(n.path, "portolan"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	cmd.Env = []string{"CNI_COMMAND=STATUS", "CNI_PATH=/opt/cni/bin"}
	cmd.Stdin = strings.NewReader(n.buildStdin(map[string]any{"reportStatus": true}))
	stdout, err := cmd.Output()
	if _, ok := errors.AsType[*exec.ExitError](err); !ok {
		t.Fatalf("%v: %s", err, stdout)
	}
	wantDocument(t, string(stdout), 50, "registrar socket "+n.socket+": permission denied: run the plugin as root and check SELinux or AppArmor labels")
}

// GC and STATUS exist since version 1.1.0, CHECK since 0.4.0.
func TestCommandsByVersion(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod := newPod(t)
	for _, tc := range []struct{ command, version string }{{"GC", "1.0.0"}, {"STATUS", "1.0.0"}, {"CHECK", "0.3.1"}} {
		n.version = tc.version
		e := commandEnv(tc.command, "c1", pod.Path)
		stdout, code := n.runPlugin(e, n.addStdin(joins))
		if code != 1 {
			t.Errorf("%s at %s: exit code %d", tc.command, tc.version, code)
		}
		wantDocument(t, stdout, 1, "config version does not allow "+tc.command)
	}
	for _, command := range []string{"GC", "STATUS"} { // neither needs a container
		n.version = "1.1.0"
		if stdout, code := n.runPlugin(envWithoutContainer(command), n.buildStdin(nil)); code != 0 || stdout != "" {
			t.Errorf("%s: exit code %d, standard output %q", command, code, stdout)
		}
	}
	stdout, code := n.runPlugin(map[string]string{"CNI_COMMAND": "VERSION"}, "")
	if code != 0 || !strings.Contains(stdout, `"supportedVersions":["0.3.0","0.3.1","0.4.0","1.0.0","1.1.0"]`) {
		t.Errorf("VERSION: exit code %d, %s", code, stdout)
	}
}
