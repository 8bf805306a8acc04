package connection_test

import (
	"path/filepath"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// ListAccepted returns the server's end of the connections to its ports, which is stalled if either end does not read.
func TestListAccepted(t *testing.T) {
	t.Parallel()
	for _, sender := range []string{"client", "server"} {
		pod := netnstest.New(t)
		client, server := connectInPod(t, pod, "tcp4", "127.0.0.1:15002", "127.0.0.1:15002")
		connectInPod(t, pod, "tcp4", "127.0.0.1:8080", "127.0.0.1:8080")
		isStalled := func() bool {
			found, err := new(connection.Cache).ListAccepted(pod.Path, []uint16{15001, 15002})
			if err != nil || len(found) != 1 || found[0].Remote.String() != client.LocalAddr().String() {
				t.Fatalf("got %+v, %v", found, err)
			}
			if found[0].AwaitsPeer && sender == "client" {
				t.Error("the client's data is said to wait for the client")
			}
			return found[0].IsStalled && found[0].AwaitsPeer == (sender == "server") && found[0].HasUnread == (sender == "client")
		}
		if isStalled() {
			t.Error("an idle connection is stalled")
		}
		from := client
		if sender == "server" {
			from = server
		}
		go func() { _, _ = from.Write(make([]byte, 1<<20)) }() // fails when the test closes the connection
		wait.Until(t, "a stall of the "+sender+"'s data", isStalled)
	}
	if found, err := new(connection.Cache).ListAccepted(filepath.Join(t.TempDir(), "deleted"), []uint16{15002}); found != nil || err != nil {
		t.Errorf("a deleted namespace has %v, %v", found, err)
	}
}
