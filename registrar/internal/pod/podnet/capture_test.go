package podnet

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// A pod is gone if its pin is missing, or if the runtime's path is missing or leads to
// another namespace, although the pin keeps the namespace alive. A path that this process
// cannot see is no evidence.
func TestGone(t *testing.T) {
	pod, other := netnstest.New(t), netnstest.New(t)
	dir := t.TempDir()
	pin, file := filepath.Join(dir, "pin"), filepath.Join(dir, "file")
	apptest.WriteFile(t, pin, "")
	apptest.WriteFile(t, file, "")
	apptest.Mount(t, pod.Path, pin, unix.MS_BIND)
	missing := filepath.Join(dir, "missing")
	ended := exec.CommandContext(t.Context(), "true")
	if err := ended.Run(); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name         string
		pin, runtime string
		gone         bool
	}{
		{"both lead to it", pin, pod.Path, false},
		{"the pin is gone, as after a reboot", missing, pod.Path, true},
		{"both are gone", missing, missing, true},
		{"the runtime's path is gone", pin, missing, true},
		{"the runtime's path leads to another one", pin, other.Path, true},
		{"the runtime's path is what a mount left", pin, file, true},
		{"the runtime's directory cannot be seen", pin, filepath.Join(missing, "netns"), false},
		{"the runtime's process has ended", pin, fmt.Sprintf("/proc/%d/ns/net", ended.Process.Pid), true},
		{"adopted", pod.Path, pod.Path, false},
		{"adopted, stored without the runtime's path", pod.Path, "", false},
		{"adopted, gone", missing, missing, true},
		{"adopted, what a mount left", file, file, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := (Capture{}).Gone(model.Pod{Netns: tt.pin, RuntimeNetns: tt.runtime}); got != tt.gone {
				t.Errorf("gone: %v", got)
			}
		})
	}
	// In a container with its own process IDs, Docker's paths are missing, or belong to a
	// process of the container: the pin decides whether the pod exists, and without a pin
	// the pod cannot be reached.
	for _, docker := range []string{fmt.Sprintf("/proc/%d/ns/net", ended.Process.Pid), "/proc/self/ns/net"} {
		for path, gone := range map[string]bool{pin: false, missing: true, docker: true} {
			if got := (Capture{InContainer: true}).Gone(model.Pod{Netns: path, RuntimeNetns: docker}); got != gone {
				t.Errorf("in a container, %s of %s is gone: %v", docker, path, got)
			}
		}
	}
}

// Only connections to the pod's addresses count as its callers. Other connections in the network namespace belong to
// another interface.
func TestCallersOfOneInterface(t *testing.T) {
	netns := netnstest.New(t)
	netns.Listen(t, net.ListenConfig{}, "tcp", ":15008")
	var pods []model.Pod
	for _, address := range []string{"127.0.0.1", "127.0.0.2"} {
		netns.Do(t, func() error {
			conn, err := net.Dial("tcp", net.JoinHostPort(address, "15008"))
			if err == nil {
				t.Cleanup(func() { _ = conn.Close() })
			}
			return err
		})
		pods = append(pods, model.Pod{Netns: netns.Path, Addresses: []netip.Addr{netip.MustParseAddr(address)}})
	}
	if err := (Capture{}).Disconnect(pods[0]); err != nil {
		t.Fatal(err)
	}
	for i, want := range []bool{false, true} {
		if connected, err := (Capture{}).Connected(pods[i]); err != nil || connected != want {
			t.Errorf("%s has callers: %v, %v, want %v", pods[i].Addresses, connected, err, want)
		}
	}
	if idle, err := (Capture{}).AwaitIdle(t.Context(), pods[0]); err != nil || !idle {
		t.Errorf("%s is idle: %v, %v", pods[0].Addresses, idle, err)
	}
}

// Unpin removes the pin and its note, even if the pin is mounted twice or a reboot removed it. It leaves other pods
// alone.
func TestUnpin(t *testing.T) {
	pod, dir := netnstest.New(t), t.TempDir()
	note := func(id string) {
		key := &cniv1.Attachment{ContainerId: id, Ifname: "eth0"}
		name, err := spool.Name(key, spool.Attached)
		if err != nil {
			t.Fatal(err)
		}
		err = spool.Write(dir, name, &cniv1.Note{UnixNanos: time.Now().UnixNano(), What: &cniv1.Note_Attached{Attached: &cniv1.AddRequest{Attachment: key, Network: "net", Netns: "/x", Addresses: []string{"10.1.0.2"}}}})
		if err != nil {
			t.Fatal(err)
		}
	}
	pinned := filepath.Join(dir, "c1-eth0")
	apptest.WriteFile(t, pinned, "")
	for range 2 {
		apptest.Mount(t, pod.Path, pinned, unix.MS_BIND)
	}
	note("c1")
	note("c2") // a reboot removed its pin
	note("c3")
	for _, id := range []string{"c1", "c2", "c1"} {
		if err := (Capture{NetnsDir: dir}).Unpin(model.AttachmentKey{ContainerID: id, IfName: "eth0"}); err != nil {
			t.Error(err)
		}
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 1 || left[0].Name() != "c3-eth0.attached.json" {
		t.Errorf("left are %v, %v, want the note of c3", left, err)
	}
}
