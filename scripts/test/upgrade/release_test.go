package upgrade

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// holdAllStreams is like holdStreams, and adds a WebSocket.
func (n *streamNode) holdAllStreams(t *testing.T) []streamtest.Pair {
	t.Helper()
	vip, _, _ := net.SplitHostPort(n.targets[0].address)
	number := strconv.Itoa(heldHTTPPort)
	must(t, n.WaitHealthy(t.Context(), "default/payments", heldHTTPPort, 1))
	return append(n.holdStreams(t), n.heldHTTP.Upgrade(t, n.client.Netns, net.JoinHostPort(vip, number), net.JoinHostPort(service, number)))
}

// checkOpen fails unless each connection carries a byte in both directions.
func checkOpen(t *testing.T, when string, pairs []streamtest.Pair) {
	t.Helper()
	for _, p := range pairs {
		for _, d := range streamtest.Directions() {
			writer, reader := p.Ends(d)
			deadline := time.Now().Add(waitTimeout)
			must(t, errors.Join(writer.SetDeadline(deadline), reader.SetDeadline(deadline)))
			_, writeErr := writer.Write([]byte{1})
			if _, err := io.ReadFull(reader, make([]byte, 1)); err != nil || writeErr != nil {
				t.Fatalf("%s: %s to %s: %v", when, d, p.Client.RemoteAddr(), errors.Join(writeErr, err))
			}
		}
	}
}

// startWaitingEnvoy starts an Envoy of a release that the running registrar does not have.
func (n *streamNode) startWaitingEnvoy(t *testing.T, release string) *node.Process {
	t.Helper()
	n.installRelease(t, release)
	next, err := n.StartNextEnvoy(t.Context())
	must(t, err)
	n.awaitWaiting(t, next)
	return next
}

func (n *streamNode) awaitWaiting(t *testing.T, envoy *node.Process) {
	t.Helper()
	wait.For(t, func() string {
		err := n.CheckEnvoyReady(t.Context(), envoy)
		switch {
		case err == nil:
			t.Fatal("the new Envoy is ready with another release's listeners")
		case !strings.Contains(err.Error(), "waits for a registrar of its release"):
			return err.Error()
		}
		return ""
	})
}

// awaitEnvoy waits until an Envoy is ready, and makes it the node's.
func (n *streamNode) awaitEnvoy(t *testing.T, envoy *node.Process) {
	t.Helper()
	wait.For(t, func() string {
		if err := n.CheckEnvoyReady(t.Context(), envoy); err != nil {
			return err.Error()
		}
		return ""
	})
	n.Envoy = envoy
}

func (n *streamNode) checkStatus(t *testing.T, want string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), "status").CombinedOutput(); !strings.Contains(string(out), want) {
		t.Errorf("the status lacks %q (%v):\n%s", want, err, out)
	}
}

// beginDrain runs `registrar envoy drain` until the test ends, and returns once the Envoy accepts nothing new.
func (n *streamNode) beginDrain(t *testing.T, envoy *node.Process) {
	t.Helper()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if _, err := n.DrainEnvoy(t.Context(), envoy); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	})
	wait.Until(t, "the Envoy drains", func() bool {
		err := n.CheckEnvoyReady(t.Context(), envoy)
		return err != nil && strings.Contains(err.Error(), "is draining")
	})
}

// Streams stay open and no call fails through an upgrade to a release with other listeners, which replaces the registrar first, and
// through a rollback that replaces Envoy first. Each new Envoy has its own release's listeners.
func TestStreamsOverRelease(t *testing.T) {
	n := startStreamNode(t, today)
	first, original, held := n.Envoy, n.dumpListeners(t), n.holdAllStreams(t)

	n.switchRegistrar(t, "the registrar is upgraded", otherRelease)
	n.awaitDrained(t)
	checkOpen(t, "after the registrar's upgrade", held)
	n.surgeEnvoy(t, "Envoy is upgraded")
	n.callDuring(t, "the first Envoy drains", func() { n.beginDrain(t, first) })
	if changed := listChangedListeners(original, n.dumpListeners(t)); len(changed) != len(original) {
		t.Errorf("only the listeners %q differ in the other release's Envoy", changed)
	}
	second := n.Envoy
	held = append(held, n.holdAllStreams(t)...)

	var third *node.Process
	n.callDuring(t, "Envoy is rolled back", func() {
		third = n.startWaitingEnvoy(t, today)
		n.replaceRegistrar(t, otherRelease) // a restart must not end the wait
		nodetest.AddPod(t, n.Node, newServingPod(shop, "late", nil))
		n.awaitWaiting(t, third)
		n.checkStatus(t, "it waits for a registrar of its release")
	})
	n.callDuring(t, "the registrar is rolled back", func() {
		n.replaceRegistrar(t, today)
		n.awaitEnvoy(t, third)
		n.beginDrain(t, second)
	})
	n.checkChangedListeners(t, original)
	checkOpen(t, "after the rollback", held)
}

// An Envoy that waits for its release can be deleted. It takes the other release's listeners if the serving Envoy is deleted or
// crashes, and keeps them when its own registrar arrives.
func TestWaitingEnvoyTakesOver(t *testing.T) {
	n := startStreamNode(t, today)
	first, original, held := n.Envoy, n.dumpListeners(t), n.holdAllStreams(t)
	n.callDuring(t, "the waiting Envoy is deleted", func() {
		unwanted := n.startWaitingEnvoy(t, otherRelease)
		_, err := n.DrainEnvoy(t.Context(), unwanted)
		must(t, errors.Join(err, unwanted.Stop(t.Context())))
	})
	n.callDuring(t, "the serving Envoy is deleted", func() {
		second := n.startWaitingEnvoy(t, otherRelease)
		n.beginDrain(t, first)
		n.awaitEnvoy(t, second)
	})

	third := n.startWaitingEnvoy(t, otherRelease)
	must(t, n.Envoy.Kill())
	n.awaitEnvoy(t, third)
	held = append(held, n.holdAllStreams(t)...)
	n.switchRegistrar(t, "the registrar is upgraded last", otherRelease)
	n.checkChangedListeners(t, original)
	n.checkStatus(t, fmt.Sprintf("it keeps %d listeners of another release", len(original)))
	checkOpen(t, "at the end", held)
}
