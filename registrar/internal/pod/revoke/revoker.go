// Package revoke resets the open mesh connections that the mesh would no longer admit.
//
// Envoy applies a changed rule only to new connections and requests, but it reports every open connection and stream
// periodically. Each report is judged by the pod's current rule, so a restart of the registrar needs no special
// handling. Package attach resets plaintext connections.
//
// Envoy itself closes the connections of a filter chain that was removed or changed, but an old Envoy ignores changed
// listeners. Its reports are therefore also judged by the pod's current ports and exports.
package revoke

import (
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// maxReportAge is the age from which a report is late. Its connection may have closed, and an allowed caller's
	// connection may have the same addresses by now.
	maxReportAge = 2 * time.Second
	// minReportGap separates two rounds of reports on one connection. It is half of Envoy's interval.
	minReportGap = 5 * time.Second
	// drainDelay is how long an old Envoy keeps a call that has lost its filter chain. With the wait for the next report, that is
	// no shorter than model.DrainTime.
	drainDelay = model.DrainTime - minReportGap
	// forgetDelay is how long late reports and failures are remembered.
	forgetDelay = time.Minute
)

// Reason means that the registrar could not reset a connection that the access rule now refuses.
//
// It is the reason of an event, and `make generate` copies the paragraph above to docs/reference/events.md.
const Reason = "RevokedConnectionOpen"

// Reporter reports a pod's problems to its owner.
type Reporter interface {
	Report(w model.Workload, reason, message string)
}

// Config configures a Revoker. Reporter and OnOpen may be nil.
type Config struct {
	// TrustDomain is this mesh's trust domain.
	TrustDomain string
	// FindPod returns the attached pod whose Netns is this path.
	FindPod func(netns string) (model.Pod, bool)
	// IsServed reports whether the pod's current listeners have a filter chain for a call like this one.
	IsServed func(model.OpenCall) bool
	// Reset is connection.ResetOne.
	Reset func(netns string, local, remote netip.AddrPort) (found bool, err error)
	// Block is inbound.Block. It replaces Reset on a kernel without INET_DIAG_DESTROY.
	Block func(netns string, local, remote netip.AddrPort) error
	// OnOpen receives each call to an attached pod that was not reset. It is called concurrently.
	OnOpen   func(model.Pod, model.OpenCall)
	Reporter Reporter
	Log      *slog.Logger
	Now      func() time.Time
}

// Revoker resets connections. It is safe for concurrent use.
type Revoker struct {
	cfg Config
	// late holds the refused calls whose report was late, and failed the pods in which a reset has failed.
	late   recent[socket]
	failed recent[model.AttachmentKey]
	// unserved holds the calls in old Envoys that have lost their filter chain.
	unserved recent[socket]
}

// socket identifies a caller's mTLS connection.
type socket struct {
	netns, caller string
	client, local netip.AddrPort
}

func findSocket(call model.OpenCall) socket {
	return socket{call.Netns, call.CallerID, call.Client, call.Local}
}

// New returns a Revoker.
func New(cfg Config) *Revoker { return &Revoker{cfg: cfg} }

// Review resets the connections of the calls that their pod's rule refuses, or that have drained. It blocks while it resets
// them. A connection that it fails to reset is reported again, so there is no retry.
func (r *Revoker) Review(calls []model.OpenCall) {
	for _, call := range calls {
		pod, ok := r.cfg.FindPod(call.Netns)
		if !ok || (r.isRefused(pod, call) || r.hasDrained(call)) && r.isCurrent(call) && r.resetCall(pod, call) {
			continue
		}
		if r.cfg.OnOpen != nil {
			r.cfg.OnOpen(pod, call)
		}
	}
}

func (r *Revoker) isRefused(pod model.Pod, call model.OpenCall) bool {
	rule := pod.Access.Rule
	isFromPeer := strings.HasPrefix(call.CallerID, "spiffe://") && !strings.HasPrefix(call.CallerID, "spiffe://"+r.cfg.TrustDomain+"/")
	if isFromPeer && model.NeedsEntry(!call.ByHostname, pod.Access.Isolated) {
		rule = model.RequireEntries(rule)
	}
	d := rule.Decide(access.Call{
		Port: call.Port, Caller: access.Caller{ID: call.CallerID}, TrustDomain: r.cfg.TrustDomain,
		Method: call.Method, Path: call.Path, OverridesMethod: call.OverridesMethod, IsRawTCP: call.Path == "",
	})
	// The call came through the mesh even if its report has no identity, which Decide takes for plaintext.
	return !pod.Access.Unknown && d.Result == access.Refused && !d.Entry.Callers.AllowsEveryIdentity()
}

// hasDrained reports whether an Envoy that takes changed listeners would have closed the call by now.
func (r *Revoker) hasDrained(call model.OpenCall) bool {
	if !call.InOldEnvoy {
		return false
	}
	if r.cfg.IsServed(call) {
		r.unserved.remove(findSocket(call))
		return false
	}
	now := r.cfg.Now()
	first, _ := r.unserved.add(findSocket(call), now)
	return now.Sub(first) >= drainDelay
}

// isCurrent reports whether the call's connection is likely to be still open. A late report counts if an earlier round
// was late too. Otherwise a connection would never be reset on an overloaded node.
func (r *Revoker) isCurrent(call model.OpenCall) bool {
	now := r.cfg.Now()
	if now.Sub(call.At) <= maxReportAge {
		return true
	}
	first, _ := r.late.add(findSocket(call), now)
	return now.Sub(first) >= minReportGap
}

// resetCall reports whether the call's connection is closed now.
func (r *Revoker) resetCall(pod model.Pod, call model.OpenCall) bool {
	found, err := r.resetSockets(call)
	switch {
	case err != nil:
		r.reportFailure(pod, call, err)
		return false
	case found:
		r.cfg.Log.Info("reset a connection of a revoked caller", "pod", pod.Namespace+"/"+pod.Name, "port", call.Port, "caller", call.CallerID)
	}
	return true
}

// resetSockets resets the caller's connection, and then the hop to the application. Envoy would close that hop only
// after it has delivered the data in its buffer.
func (r *Revoker) resetSockets(call model.OpenCall) (found bool, err error) {
	found, err = r.cfg.Reset(call.Netns, call.Local, call.Client)
	if errors.Is(err, connection.ErrResetUnsupported) {
		// The hop is left to Envoy. An idle application would never learn that a blocked hop has closed.
		return true, r.cfg.Block(call.Netns, call.Local, call.Client)
	}
	if found && err == nil && call.AppLocal.IsValid() && call.App.IsValid() {
		_, err = r.cfg.Reset(call.Netns, call.AppLocal, call.App)
	}
	return found, err
}

// reportFailure logs a failed reset and raises an event, at most once per pod in forgetDelay.
func (r *Revoker) reportFailure(pod model.Pod, call model.OpenCall, err error) {
	if _, added := r.failed.add(pod.Key, r.cfg.Now()); !added {
		return
	}
	message := "a caller that the access rule or the pod's ports no longer admit still has an open connection, which could not be reset (" + err.Error() +
		"): restart the pod to close it"
	r.cfg.Log.Warn("cannot reset a connection of a revoked caller", "pod", pod.Namespace+"/"+pod.Name, "port", call.Port, "caller", call.CallerID, "hint", message)
	if r.cfg.Reporter != nil {
		r.cfg.Reporter.Report(model.Workload{Namespace: pod.Namespace, Name: pod.Name, ObjectUID: pod.UID}, Reason, message)
	}
}
