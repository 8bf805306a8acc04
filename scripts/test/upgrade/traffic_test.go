package upgrade

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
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
	route

	// targets are arguments of `podserver call` that lack a rate.
	targets []string
	calls   *load.Load
}

// start starts the calls, or resumes them after stop.
func (c *caller) start(t *testing.T) {
	t.Helper()
	rate := 15
	if testing.Short() {
		rate = 4
	}
	var targets []string
	for _, target := range c.targets {
		targets = append(targets, fmt.Sprintf("%s&open=1&rate=%d", target, rate))
	}
	c.calls = load.Call(t, c.from, targets...)
}

// wantServers requires a response from one of the route's pods to every call.
func (r route) wantServers() (want load.Want) {
	for _, p := range r.to {
		want.From = append(want.From, p.Spec.Name+":*")
	}
	return want
}

// awaitCallsSince waits until each server has responded to a call of each kind that began after a time. All calls so
// far must have succeeded.
func (c *caller) awaitCallsSince(t *testing.T, since time.Time) {
	t.Helper()
	var got load.Result
	defer func() { got.Check(t, c.wantServers()) }() // failed calls also explain a timeout
	nodetest.Eventually(t, waitTimeout, func() string {
		got = c.calls.Read(t)
		for _, server := range c.to {
			for _, target := range c.targets {
				kind, _, _ := strings.Cut(target, ":")
				if !slices.ContainsFunc(got.Calls, func(call answer.Call) bool {
					return call.Pod == server.Spec.Name && call.Kind == kind && call.Begin.After(since)
				}) {
					return fmt.Sprintf("%s: no new %s call has reached %s", c.name, kind, server.Spec.Name)
				}
			}
		}
		return ""
	})
}

// stop stops the calls and checks them.
func (c *caller) stop(t *testing.T) {
	t.Helper()
	c.calls.Stop(t, c.wantServers())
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
