package revoke

import (
	"log/slog"
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
)

// IngressGuard does for the ingress of peers without TLS what Revoker does for the pods in an old Envoy. That ingress admits
// callers by address and reports no open calls, so its sockets are judged instead. It is not safe for concurrent use.
type IngressGuard struct {
	// List and Reset are [connection.List] and [connection.ResetAll] for the node's network namespace.
	List  func() ([]connection.Open, error)
	Reset func([]connection.Open) (int, error)
	// FindUse says what a new connection with these addresses could call, or "" for nothing. isIngress is false if local is
	// no address of the ingress.
	FindUse func(local, remote netip.AddrPort) (use string, isIngress bool)
	Log     *slog.Logger

	known map[[2]netip.AddrPort]ingressCall
}

// ingressCall is what an IngressGuard remembers about a connection.
type ingressCall struct {
	// use is the first result of FindUse that was not empty.
	use string
	// lost is when FindUse began to return something else, or zero.
	lost time.Time
}

// Review resets the connections that have lost their use for drainDelay. Call it every few seconds. isNeeded says whether the
// node has such an ingress and an old Envoy.
func (g *IngressGuard) Review(isNeeded bool, now time.Time) error {
	if !isNeeded {
		g.known = nil
		return nil
	}
	open, err := g.List()
	if err != nil {
		return err
	}
	var drained []connection.Open
	known := map[[2]netip.AddrPort]ingressCall{}
	for _, c := range open {
		if !c.HasListener {
			continue
		}
		use, isIngress := g.FindUse(c.Local, c.Remote)
		if !isIngress {
			continue
		}
		key := [2]netip.AddrPort{c.Local, c.Remote}
		call := g.known[key]
		switch {
		case use != "" && (call.use == "" || call.use == use):
			call = ingressCall{use: use}
		case call.lost.IsZero():
			call.lost = now
		case now.Sub(call.lost) >= drainDelay:
			drained = append(drained, c)
		}
		known[key] = call
	}
	if g.known = known; len(drained) == 0 {
		return nil
	}
	count, err := g.Reset(drained)
	if count > 0 {
		g.Log.Info("reset the connections of former callers without TLS", "connections", count)
	}
	return err
}
