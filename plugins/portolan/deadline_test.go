package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// maxAttempts is how often a test runs a command whose fixed timeout a slow machine can exceed.
const maxAttempts = 20

// repeatIfLate repeats a command while its output reports a timeout, unless want expects one.
// STATUS has less than a second whatever the configuration.
func repeatIfLate(t *testing.T, want string, command func() (output string)) {
	t.Helper()
	const late = "did not respond in time"
	for range maxAttempts {
		if !strings.Contains(command(), late) || want == late {
			return
		}
		wait.NoteRepeat(t, "the registrar "+late)
	}
}

// timedCall is a call to the registrar and the time that was left until its deadline.
type timedCall struct {
	method      string
	hasDeadline bool
	left        time.Duration
}

// recordDeadlines returns a registrar that reports each call. It fails every Add after the
// decision, so that the plugin also sends the Del that reverts it.
func recordDeadlines(calls chan<- timedCall) cnitest.Behavior {
	record := func(ctx context.Context, method string) {
		deadline, ok := ctx.Deadline()
		calls <- timedCall{method: method, hasDeadline: ok, left: time.Until(deadline)}
	}
	return cnitest.Behavior{
		Add: func(ctx context.Context, _ *cniv1.AddRequest, send func(*cniv1.AddResponse) error) error {
			record(ctx, "Add")
			if err := send(meshedResponse()); err != nil {
				return err
			}
			return status.Error(codes.Unavailable, "not proven")
		},
		Del: func(ctx context.Context, _ *cniv1.DelRequest) (*cniv1.DelResponse, error) {
			record(ctx, "Del")
			return &cniv1.DelResponse{}, nil
		},
		Check: func(ctx context.Context, _ *cniv1.CheckRequest) (*cniv1.CheckResponse, error) {
			record(ctx, "Check")
			return &cniv1.CheckResponse{}, nil
		},
		GC: func(ctx context.Context, _ *cniv1.GCRequest) (*cniv1.GCResponse, error) {
			record(ctx, "GC")
			return &cniv1.GCResponse{}, nil
		},
		Status: func(ctx context.Context) (*cniv1.StatusResponse, error) {
			record(ctx, "Status")
			return &cniv1.StatusResponse{Ready: true}, nil
		},
	}
}

// Every call to the registrar has a deadline within the time limit of its command: timeoutSeconds,
// at most 5 s for DEL and at most 1 s for STATUS. A slow machine only reduces the time that is left
// when the call arrives. The tests with a hung registrar show that a command returns at its deadline.
func TestDeadlines(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, command string
		timeout       int // timeoutSeconds, or 0 for the default
		method        string
		limit         time.Duration
	}{
		{"ADD", "ADD", 0, "Add", 4500 * time.Millisecond},
		{"ADD with a short timeout", "ADD", 2, "Add", 1500 * time.Millisecond},
		{"revert of ADD", "ADD", 0, "Del", 5 * time.Second},
		{"revert of ADD with a short timeout", "ADD", 2, "Del", 2 * time.Second},
		{"CHECK", "CHECK", 0, "Check", 5 * time.Second},
		{"CHECK with a short timeout", "CHECK", 2, "Check", 2 * time.Second},
		{"DEL", "DEL", 0, "Del", 4500 * time.Millisecond},
		{"DEL with a short timeout", "DEL", 2, "Del", 1500 * time.Millisecond},
		{"DEL with a long timeout", "DEL", 60, "Del", 4500 * time.Millisecond},
		{"GC", "GC", 0, "GC", 5 * time.Second},
		{"STATUS", "STATUS", 60, "Status", time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			calls := make(chan timedCall, 2*maxAttempts)
			n := newNode(t, recordDeadlines(calls))
			n.conf["reportStatus"], n.conf["cni.dev/valid-attachments"] = true, []any{}
			n.conf["timeoutSeconds"] = tc.timeout
			if tc.timeout == 0 {
				delete(n.conf, "timeoutSeconds")
			}
			pod := newPod(t)
			for range maxAttempts { // the deadline may expire before the call arrives
				n.runPlugin(commandEnv(tc.command, "c1", pod.Path), n.addStdin(joins))
				for len(calls) > 0 {
					c := <-calls
					if c.method != tc.method {
						continue
					}
					if !c.hasDeadline || c.left > tc.limit {
						t.Errorf("%s: has a deadline %t, %v left; want at most %v", c.method, c.hasDeadline, c.left, tc.limit)
					}
					return
				}
				wait.NoteRepeat(t, "the registrar received no "+tc.method)
			}
			t.Errorf("the registrar received no %s:\n%s", tc.method, n.stderr.String())
		})
	}
}
