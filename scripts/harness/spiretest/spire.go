// Package spiretest gives a test the Delegated Identity API of a SPIRE agent. The user that runs the test is an
// authorized delegate. Only tests import it.
//
//	s := spiretest.Start(t, "mesh.example")
//	s.Register(t, spiretest.Entry{ID: "spiffe://mesh.example/ns/shop/sa/web", Selectors: []string{"k8s:ns:shop", "k8s:sa:web"}})
//	s.StopAgent(t)
//	s.StartAgent(t) // as the same node
//
// SPIRE takes minutes to build, so tests get a fake with -short. Without it, the same tests run against a real
// spire-server and spire-agent, which exit with the test, even if the test is killed.
package spiretest

import (
	"os"
	"testing"
	"time"
)

// SPIRE is a server and an agent. Only the goroutine of the test may call its methods.
type SPIRE interface {
	// AdminSocket returns the agent's socket with the Delegated Identity API.
	AdminSocket() string
	// Register creates an entry and returns its entry ID. The agent receives it within about two seconds.
	Register(tb testing.TB, e Entry) string
	// Unregister removes an entry.
	Unregister(tb testing.TB, entryID string)
	// UnregisterDelegate removes the entry of the test's user.
	UnregisterDelegate(tb testing.TB)
	// PrepareRoot makes the server create its next root, which is trusted from then on.
	PrepareRoot(tb testing.TB)
	// StopAgent kills the agent, which loses the keys of its workloads.
	StopAgent(tb testing.TB)
	// StartAgent restarts the agent after StopAgent.
	StartAgent(tb testing.TB)
	// CountStreams returns how many subscriptions have had a selector with this value, such as "sa:web".
	CountStreams(tb testing.TB, value string) int
}

// Entry is a registration entry of the agent's node.
type Entry struct {
	// ID is the SPIFFE ID.
	ID string
	// Selectors are TYPE:VALUE.
	Selectors []string
	// Lifetime of the X.509 SVIDs, in whole seconds; 0 is the server's default, an hour.
	Lifetime time.Duration
}

// Start starts the server and the agent, and returns when they are healthy. Both exit with the test.
func Start(tb testing.TB, trustDomain string) SPIRE {
	tb.Helper()
	dir, err := os.MkdirTemp("", "spire") //nolint:usetesting // the test's name would make the sockets' paths too long
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			tb.Error(err)
		}
	})
	if testing.Short() {
		return startFake(tb, dir, trustDomain)
	}
	return startProcesses(tb, dir, trustDomain)
}
