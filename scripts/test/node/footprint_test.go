package node

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/scripts/harness/footprint"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// measureBaseline waits until no pod is left, and returns the counts for awaitFootprint.
func measureBaseline(t *testing.T, n *node.Node) footprint.Counts {
	t.Helper()
	baseline := awaitSettled(t, n, podLeftovers)
	must(t, baseline.SampleGoroutines(t.Context(), n))
	return baseline
}

// awaitFootprint waits until no count is higher than before. The limit is longer than Envoy
// drains and the registrar keeps unused state.
func awaitFootprint(t *testing.T, n *node.Node, before footprint.Counts) {
	t.Helper()
	awaitSettled(t, n, func(now footprint.Counts) []string { return now.More(before) })
}

// settleInterval is the time between two measurements, each of which starts processes.
const settleInterval = 250 * time.Millisecond

// awaitSettled measures until left returns an empty list.
func awaitSettled(t *testing.T, n *node.Node, left func(footprint.Counts) []string) footprint.Counts {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	ticker := time.NewTicker(settleInterval)
	defer ticker.Stop()
	var last []string
	for {
		now, err := footprint.Measure(ctx, n)
		if err != nil && ctx.Err() == nil {
			t.Fatal(err)
		}
		if err == nil {
			if last = left(now); len(last) == 0 {
				return now
			}
		}
		select {
		case <-ctx.Done():
			t.Fatalf("too much is left:\n%s", strings.Join(last, "\n"))
		case <-ticker.C:
		}
	}
}

// podLeftovers lists the counts which show that pods still exist.
func podLeftovers(now footprint.Counts) []string {
	return now.More(footprint.Counts{
		"portolan_xds_resources{type=\"cluster\"}": 1, // which holds trailers back
		"portolan_xds_resources{type=\"secret\"}":  1, // of the trust domain
		"portolan_xds_resources{type=\"route\"}":   2, // by authority and by destination
	}, "attachments", "portolan_services", "portolan_xds_resources", "portolan_dns_names", "Envoy's listener_manager")
}

// addProbeLink adds a veth pair between the pod's network namespace and the node's. It exists
// as long as a mount, a descriptor or a socket keeps the namespace alive.
func addProbeLink(p *node.Pod) error {
	netns, err := os.Open(p.Netns)
	if err != nil {
		return err
	}
	defer netns.Close()
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "w" + p.ContainerID[:12]
	return netlink.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: "probe", PeerNamespace: netlink.NsFd(int(netns.Fd()))})
}

// storedKeys lists the records in state.db, as bucket/key, except for the mesh's settings and the addresses of
// removed services. The registrar keeps those addresses so that it does not reuse an address while
// a client has it cached. The registrar must not run.
func storedKeys(t *testing.T) []string {
	t.Helper()
	db, err := bbolt.Open(stateFile, 0o600, &bbolt.Options{Timeout: time.Second, ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var found []string
	var walk func(path string, b *bbolt.Bucket) error
	walk = func(path string, b *bbolt.Bucket) error {
		return b.ForEach(func(key, value []byte) error {
			if value == nil {
				return walk(path+"/"+string(key), b.Bucket(key))
			}
			var entry struct{ ReleasedAt time.Time }
			if path == "settings" || path == "services_port" || path == "services" && json.Unmarshal(value, &entry) == nil && !entry.ReleasedAt.IsZero() {
				return nil
			}
			found = append(found, fmt.Sprintf("%s/%q = %s", path, key, value))
			return nil
		})
	}
	err = db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bbolt.Bucket) error { return walk(string(name), b) })
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
