package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/containernetworking/cni/pkg/types"

	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/api/cni/protected"
	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/client"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/netconf"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/pin"
)

// undoReserve is the part of a command's time that is reserved for undoing it.
const undoReserve = 500 * time.Millisecond

// attaching is the state of one ADD in which the registrar decides whether the pod joins.
type attaching struct {
	plugin  *plugin
	log     *slog.Logger
	conf    netconf.Config
	netns   *pin.Namespace
	request *cniv1.AddRequest
	// addressErr is set if the previous result's addresses are not in the pod's namespace. Such a pod cannot join
	// the mesh.
	addressErr error
	deadline   time.Time // of the whole command

	registrar *client.Client
	// registered is true if the registrar may have stored the pod.
	registered bool

	// undo holds the functions to run, in reverse order, unless the pod joins the mesh.
	undo []func() error
}

// isListed reports whether the pod was labeled, or may have had an access rule, when a registrar last ran. Only the
// registrar can let such a pod start.
func (a *attaching) isListed() bool {
	withLabel, labelErr := labeled.Read(a.conf.StateDir)
	withRule, ruleErr := protected.Read(a.conf.StateDir)
	if err := errors.Join(labelErr, ruleErr); err != nil {
		a.log.Warn("assuming that the pod asks for the mesh", "error", err)
		return true
	}
	return withLabel.Covers(a.request) || withRule.Covers(a.request)
}

// run attaches the pod, or leaves no trace of it. While the registrar is unavailable, a pod that joins by its
// annotations or is listed fails. Any other starts unmeshed immediately, with a note for the registrar.
func (a *attaching) run(joins bool) error {
	// Fail before changing anything, so that a pod that is already meshed is not affected.
	if a.addressErr != nil && (joins || isAttached(a.conf, a.request.GetAttachment())) {
		return a.addressErr
	}
	must := joins || a.isListed()
	meshed := false
	defer func() { // even after a panic
		if !meshed {
			a.undoChanges()
		}
	}()
	if err := a.request.Validate(); err != nil {
		if must {
			return types.NewError(types.ErrInvalidNetworkConfig, "pod data that the registrar does not accept: "+err.Error(), "")
		}
		a.log.Error("starts unmeshed: the registrar does not accept the pod data", "error", err)
		return nil
	}
	decided, err := a.attachPod(must)
	if err == nil {
		meshed = decided.GetMeshed()
		a.log.Info("attached", "meshed", meshed, "reason", decided.GetReason())
		return nil
	}
	// After the registrar has put the pod into the mesh or refused it, the pod's own
	// annotations no longer matter.
	failure, ok := errors.AsType[*client.Failure](err)
	if must || decided.GetMeshed() || ok && failure.Refused() || !ok && !errors.Is(err, errNotPinned) {
		return err
	}
	a.log.Warn("starts unmeshed: the registrar is unavailable", "error", err)
	a.undoChanges()
	a.leaveNote()
	return nil
}

// errNotPinned marks an error from before the registrar was called.
var errNotPinned = errors.New("network namespace is not pinned")

// attachPod pins the namespace and asks the registrar to attach the pod. It returns the registrar's decision even
// with an error, or nil if there is no decision yet.
//
// If wait is true, it waits for a registrar that is unavailable, or that exits during the call, as in every upgrade.
func (a *attaching) attachPod(wait bool) (*cniv1.AddResponse, error) {
	if err := a.pinNetns(); err != nil {
		return nil, err
	}
	failpoint("pinned")
	ctx, cancel := context.WithDeadline(context.Background(), a.deadline.Add(-a.reservedTime()))
	defer cancel()
	a.undo = append(a.undo, a.unregisterPod)
	decision, err := a.registerAndCapture(ctx, wait)
	for isInterrupted(err) && (wait || decision.GetMeshed()) && sleepContext(ctx, restartRetryInterval) {
		var latest *cniv1.AddResponse
		if latest, err = a.registerAndCapture(ctx, true); latest != nil {
			decision = latest
		}
	}
	return decision, err
}

// isInterrupted reports whether an error means that the registrar exited during the call.
func isInterrupted(err error) bool {
	failure, ok := errors.AsType[*client.Failure](err)
	return ok && failure.Interrupted()
}

// registerAndCapture calls the registrar, and captures a meshed pod's traffic while the registrar confirms the
// pod's listeners. It returns the decision as attachPod does. If wait is true, it waits for an unavailable
// registrar.
func (a *attaching) registerAndCapture(ctx context.Context, wait bool) (*cniv1.AddResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if wait {
		// After a reboot, the port map exists only once the registrar listens. Add reports a timeout.
		_ = a.registrar.Await(ctx)
	}
	a.request.PortMapUsable = capture.IsPortMapVisible(a.conf.NetnsDir)
	adding, err := a.registrar.Add(ctx, a.request, wait)
	if err != nil {
		a.registered = true
		return nil, err
	}
	if !adding.Decision.GetMeshed() {
		return adding.Decision, nil
	}
	a.registered = true
	if a.addressErr != nil {
		return adding.Decision, a.addressErr
	}
	failpoint("decided")
	err = a.captureAndConfirm(adding, cancel)
	failpoint("proven")
	return adding.Decision, err
}

// captureAndConfirm programs the capture while it waits for the registrar to confirm the listeners. If the capture
// fails, it cancels the wait. Both have finished when it returns.
func (a *attaching) captureAndConfirm(adding *client.Adding, cancel context.CancelFunc) error {
	cfg, err := capture.FromProto(adding.Decision.GetCapture())
	if err != nil {
		return err
	}
	netns := a.request.GetNetns()
	captured := make(chan error, 1)
	a.undo = append(a.undo, func() error {
		if a.plugin.sharesNetns(a.conf, a.request.GetAttachment()) {
			return nil
		}
		return a.plugin.capture.Remove(netns)
	})
	if adding.Decision.GetMayFinish() {
		if err := capture.KeepClosedSockets(netns); err != nil {
			a.plugin.log.Warn("cannot extend the lifetime of the pod's closed sockets", "error", err)
		}
	}
	begin := a.plugin.now()
	go func() {
		err := recoverPanic(func() error { return a.plugin.capture.Start(netns, cfg) })
		if err != nil {
			cancel() // the confirmation no longer matters
		}
		captured <- err
	}()
	proof := adding.Proven()
	if err := <-captured; err != nil {
		return err
	}
	// Once the listeners are confirmed, the mesh DNS has its sockets open and keeps the redirection alive, but its
	// first refresh may come after ADD has returned. The pod's first query must not bypass the mesh DNS, because
	// applications cache NXDOMAIN.
	if proof == nil && cfg.DNS && a.plugin.now().Sub(begin) > capture.AliveTimeout/2 {
		return recoverPanic(func() error { return a.plugin.capture.RedirectDNS(netns) })
	}
	return proof
}

// pinNetns writes the note before it creates the pin. A pin without a note would have no known owner, whereas GC
// can remove a note without a pin. It first removes the notes of an earlier attempt, which the registrar would
// otherwise replay against this attempt.
func (a *attaching) pinNetns() error {
	key := a.request.GetAttachment()
	base, err := spool.Base(key)
	if err != nil {
		return types.NewError(types.ErrInvalidEnvironmentVariables, err.Error(), "")
	}
	if isPinOfOther(a.conf, key) {
		return types.NewError(client.CodeConflict,
			fmt.Sprintf("pin %s belongs to another container and interface: delete that one first", pin.Path(a.conf.NetnsDir, base)), "")
	}
	if err := pin.Prepare(a.conf.NetnsDir); err != nil {
		return fmt.Errorf("%w: %w", errNotPinned, err)
	}
	for _, kind := range []spool.Kind{spool.Deleted, spool.Unmeshed} {
		if err := removeNote(a.conf.SpoolDir, key, kind); err != nil {
			return fmt.Errorf("%w: %w", errNotPinned, err)
		}
	}
	runtimePath := a.request.GetNetns()
	a.request.Netns = pin.Path(a.conf.NetnsDir, base)
	a.undo = append(a.undo, func() error {
		a.request.Netns = runtimePath
		return errors.Join(pin.Unpin(a.conf.NetnsDir, base), removeNote(a.conf.NetnsDir, key, spool.Attached))
	})
	if err := a.plugin.writeNote(a.conf.NetnsDir, &cniv1.Note{What: &cniv1.Note_Attached{Attached: a.request}}); err != nil {
		return fmt.Errorf("%w: %w", errNotPinned, err)
	}
	failpoint("noted")
	if _, err := pin.Pin(a.conf.NetnsDir, base, a.netns); err != nil {
		return fmt.Errorf("%w: %w", errNotPinned, err)
	}
	return nil
}

// unregisterPod sends a DEL to a registrar that may have stored the pod, or writes the DEL as a note if the call
// fails. It runs in the reserved time.
func (a *attaching) unregisterPod() error {
	if !a.registered || !a.registrar.Connected() {
		return nil
	}
	ctx, cancel := context.WithDeadline(context.Background(), a.deadline.Add(-a.reservedTime()/5))
	defer cancel()
	request := &cniv1.DelRequest{Attachment: a.request.GetAttachment(), Network: a.request.GetNetwork()}
	_, err := a.registrar.Del(ctx, request)
	if err == nil {
		return nil
	}
	return errors.Join(err, a.plugin.writeNote(a.conf.SpoolDir, &cniv1.Note{What: &cniv1.Note_Deleted{Deleted: request}}))
}

// undoChanges undoes the changes, the last one first. It logs what it cannot undo: the runtime's
// DEL will try again.
func (a *attaching) undoChanges() {
	for len(a.undo) > 0 {
		last := a.undo[len(a.undo)-1]
		a.undo = a.undo[:len(a.undo)-1]
		if err := recoverPanic(last); err != nil {
			a.log.Warn("undo", "error", err)
		}
	}
}

// leaveNote writes a note from which the registrar learns of a pod that started unmeshed.
func (a *attaching) leaveNote() {
	err := a.plugin.writeNote(a.conf.SpoolDir, &cniv1.Note{What: &cniv1.Note_Unmeshed{Unmeshed: a.request}})
	if err != nil {
		a.log.Error("cannot write the note about an unmeshed pod", "error", err)
	}
}

// reservedTime returns the part of this command's time that is reserved for undoing it.
func (a *attaching) reservedTime() time.Duration { return min(undoReserve, a.conf.Timeout/4) }
