package node

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const bpfDir = "/run/portolan/bpf"

// awaitPortCapture waits until the client uses the port map or its own sets, passes CHECK, and reaches a tcp port.
func awaitPortCapture(t *testing.T, n *node.Node, client *node.Pod, port string, mapped bool) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		rules, err := client.Exec(t.Context(), "nft", "list", "table", "inet", "portolan")
		if err != nil || strings.Contains(rules, "port map") != mapped || strings.Contains(rules, " . "+port) == mapped {
			return fmt.Sprintf("want the port map: %v, but the rules are:\n%s%v", mapped, rules, err)
		}
		if got, err := client.TCP(t.Context(), "payments.aether.internal:"+port, "hello"); err != nil || got.Echo != "hello" {
			return fmt.Sprintf("port %s: %+v, %v", port, got, err)
		}
		return ""
	})
	must(t, n.Check(t.Context(), client))
}

// Pods use the port map. If the registrar cannot create it, running and new pods get sets, which follow a new port. A
// registrar that has the map again moves them back.
func TestPortMapFallsBackToSets(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--sweep-interval=1h"}})
	restart := func(prepare func()) {
		must(t, n.Registrar.Stop(t.Context()))
		prepare()
		must(t, n.StartRegistrar(t.Context()))
		must(t, n.WaitReady(t.Context()))
	}
	client := addClient(t, n, "client")
	addPod(t, n, multiPort("payments-1"))
	awaitPortCapture(t, n, client, "5432", true)

	restart(func() {
		must(t, syscall.Unmount(bpfDir, syscall.MNT_DETACH))
		must(t, os.Remove(bpfDir))
		must(t, os.WriteFile(bpfDir, nil, 0o600))
	})
	awaitPortCapture(t, n, client, "5432", false)
	if log := n.Registrar.Log(); !strings.Contains(log, "port map is unavailable") {
		t.Errorf("the log does not mention the port map:\n%s", log)
	}
	late := addClient(t, n, "late")
	addPod(t, n, paymentsPod("payments-2", "8080,6379=tcp", "http:8080", "tcp:6379"))
	awaitPortCapture(t, n, client, "6379", false)
	awaitPortCapture(t, n, late, "6379", false)

	restart(func() { must(t, os.Remove(bpfDir)) })
	awaitPortCapture(t, n, client, "6379", true)
	awaitPortCapture(t, n, late, "5432", true)
}

// If the registrar's mounts do not reach the container runtime, the plugin cannot use the port map. Its pods get sets, which
// follow a new port.
func TestPluginCannotSeePortMap(t *testing.T) {
	bin, plugin := nodetest.Scratch(t), filepath.Join(t.TempDir(), "portolan")
	script := fmt.Sprintf("#!/bin/sh\nexec unshare --mount --propagation unchanged sh -c "+
		"'mount --make-private %[1]s && mount -t tmpfs none %[1]s && exec %[2]s/portolan'\n", bpfDir, nodetest.Bin(t))
	must(t, os.WriteFile(plugin, []byte(script), 0o755))
	nodetest.LinkBin(t, bin, map[string]string{"portolan": plugin})
	n := startNode(t, node.Options{Bin: bin})
	client := addClient(t, n, "client")
	addPod(t, n, multiPort("payments-1"))
	awaitPortCapture(t, n, client, "5432", false)
	addPod(t, n, paymentsPod("payments-2", "8080,6379=tcp", "http:8080", "tcp:6379"))
	awaitPortCapture(t, n, client, "6379", false)
}

// The registrar repairs a pod's flushed rules and the port map's lost pins. The long form also waits for the audit that
// restores deleted entries.
func TestPortCaptureIsRepaired(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--sweep-interval=200ms"}})
	client := addClient(t, n, "client")
	addPod(t, n, multiPort("payments-1"))
	awaitPortCapture(t, n, client, "5432", true)

	inPod(t, client, "nft", "flush", "ruleset")
	awaitPortCapture(t, n, client, "5432", true)

	must(t, syscall.Unmount(bpfDir, syscall.MNT_DETACH))
	wait.Until(t, "the port map is pinned again", func() bool { return capture.IsPortMapVisible("/run/portolan/netns") })
	awaitPortCapture(t, n, addClient(t, n, "late"), "5432", true)
	awaitPortCapture(t, n, client, "5432", true)

	if !testing.Short() {
		awaitDeletedEntry(t)
		awaitPortCapture(t, n, client, "5432", true)
	}
}

// awaitDeletedEntry deletes an entry of the port map, and waits until it exists again.
func awaitDeletedEntry(t *testing.T) {
	t.Helper()
	ports, err := ebpf.LoadPinnedMap(filepath.Join(bpfDir, capture.PortMapPin), nil)
	must(t, err)
	defer func() { must(t, ports.Close()) }()
	key, err := ports.NextKeyBytes(nil)
	must(t, err)
	must(t, ports.Delete(key))
	wait.Within(t, time.Minute+readyTimeout, func() string {
		if value, err := ports.LookupBytes(key); value == nil {
			return fmt.Sprintf("the entry %x is missing: %v", key, err)
		}
		return ""
	})
}

// awaitNotRefused waits until a pinned map does not refuse an address. Unlike a dial, that counts no failed call.
func awaitNotRefused(t *testing.T, pin, address string) {
	t.Helper()
	const refused = 4 // model.Refused
	entries, err := ebpf.LoadPinnedMap(filepath.Join(bpfDir, pin), nil)
	must(t, err)
	defer func() { must(t, entries.Close()) }()
	at := netip.MustParseAddrPort(address)
	ip := at.Addr().As16()
	key := append(binary.BigEndian.AppendUint16(ip[:], at.Port()), 0, 0)
	wait.Until(t, "the kernel accepts connections to "+address, func() bool {
		var value uint32
		return errors.Is(entries.Lookup(key, &value), ebpf.ErrKeyNotExist) || value != refused
	})
}
