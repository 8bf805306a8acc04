package upgrade

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// route is a client and the pods that serve its calls.
type route struct {
	name string
	from *node.Pod
	to   []*node.Pod
}

// caller is a client that calls one destination at a steady rate, and never retries.
type caller struct {
	name    string
	process *node.Process
	// servers are the names of the pods that must respond.
	servers []string
	// kinds are the protocols of its targets.
	kinds []string

	calls []answer.Call
	read  int // the bytes of the log that are in calls
}

// startCaller starts `podserver call` with targets that lack a rate.
func startCaller(t *testing.T, n *node.Node, r route, targets ...string) *caller {
	t.Helper()
	rate := 15
	if testing.Short() {
		rate = 4
	}
	args := []string{n.Binary("podserver"), "call", "-duration", "1h"}
	c := &caller{name: r.name}
	for _, target := range targets {
		kind, _, _ := strings.Cut(target, ":")
		c.kinds = append(c.kinds, kind)
		args = append(args, fmt.Sprintf("%s&open=1&rate=%d", target, rate))
	}
	var err error
	c.process, err = r.from.Start(r.name, args...)
	must(t, err)
	for _, p := range r.to {
		c.servers = append(c.servers, p.Spec.Name)
	}
	return c
}

// readCalls reads the calls that have finished since the last time. Each must have succeeded.
func (c *caller) readCalls(t *testing.T) {
	t.Helper()
	for line := range strings.Lines(c.process.Log()[c.read:]) {
		if !strings.HasSuffix(line, "\n") {
			return
		}
		var call answer.Call
		if err := json.Unmarshal([]byte(line), &call); err != nil {
			t.Fatalf("%s printed %q: %v", c.name, line, err)
		}
		if call.Outcome != answer.Answered || !slices.Contains(c.servers, call.Pod) {
			t.Errorf("%s, want a response from %v: %s", c.name, c.servers, line)
		}
		c.calls, c.read = append(c.calls, call), c.read+len(line)
	}
}

// awaitCallsSince waits until each server has responded to a call of each kind that began after a time.
func (c *caller) awaitCallsSince(t *testing.T, since time.Time) {
	t.Helper()
	nodetest.Eventually(t, waitTimeout, func() string {
		c.readCalls(t)
		for _, server := range c.servers {
			for _, kind := range c.kinds {
				if !slices.ContainsFunc(c.calls, func(call answer.Call) bool { return call.Pod == server && call.Kind == kind && call.Begin.After(since) }) {
					return fmt.Sprintf("%s: no new %s call has reached %s", c.name, kind, server)
				}
			}
		}
		return ""
	})
}

// stop stops the client, checks its remaining calls, and returns the number of all its calls.
func (c *caller) stop(t *testing.T) int {
	t.Helper()
	must(t, c.process.Stop(t.Context()))
	c.readCalls(t)
	return len(c.calls)
}

// heldConnection is a long-lived connection to a raw TCP server.
type heldConnection struct {
	destination string
	conn        net.Conn
	reader      *bufio.Reader
}

func holdConnection(t *testing.T, destination string, from *node.Pod, address string) heldConnection {
	t.Helper()
	conn, err := node.Dial(t.Context(), from.Netns, "tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	h := heldConnection{destination, conn, bufio.NewReader(conn)}
	must(t, conn.SetDeadline(time.Now().Add(waitTimeout)))
	if _, err := h.reader.ReadString('\n'); err != nil {
		t.Fatalf("read the banner from %s: %v", destination, err)
	}
	return h
}

// echo sends a line and reads it back.
func (h heldConnection) echo() error {
	if err := h.conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(h.conn, "ping\n"); err != nil {
		return err
	}
	_, err := h.reader.ReadString('\n')
	return err
}
