package main

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/client"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/netconf"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/pin"
)

// maxDelTimeout limits the wait for the registrar regardless of the configured timeout, because the runtime keeps the
// pod's address until the whole chain is deleted.
const maxDelTimeout = 5 * time.Second

const (
	// wholeDelTimeout limits all of DEL. containerd can queue the kubelet's Status calls behind a DEL, and the kubelet
	// marks the node NotReady after 30 seconds without a response.
	wholeDelTimeout = 25 * time.Second
	// cleanUpReserve is the part of that time that is reserved for cleanUp, which waits up to a second for callers.
	cleanUpReserve = 2 * time.Second
	// postponeTimeout limits the question whether DEL is postponed, including the wait for a registrar that is restarting.
	postponeTimeout = 2 * time.Second
	// restartTimeout is how long DEL waits for an unavailable registrar while the pod has callers. It is longer
	// than a registrar takes to restart.
	restartTimeout = 3 * time.Second
	// restartRetryInterval is the time between two calls to a registrar that is shutting down.
	restartRetryInterval = 50 * time.Millisecond
)

// del implements DEL. It succeeds unless the registrar postpones it, because an error keeps the runtime from calling the
// earlier plugins in the chain, which release the pod's address. If the registrar cannot be called, del leaves a note for it.
// If that fails too, the attached note stays without its pin, and the registrar removes the pod as an orphan.
//
// DEL needs neither prevResult nor CNI_NETNS nor a valid configuration.
func (p *plugin) del(args *skel.CmdArgs) error {
	p.settled = true
	deadline := p.now().Add(wholeDelTimeout - cleanUpReserve)
	log := p.log.With("container", args.ContainerID, "interface", args.IfName)
	conf, err := netconf.Parse(args.StdinData)
	if err != nil {
		log.Warn("invalid configuration; using defaults", "error", err)
	}
	key := &cniv1.Attachment{ContainerId: args.ContainerID, Ifname: args.IfName}
	base, err := spool.Base(key)
	if err != nil {
		log.Warn("no pod can be attached under this name", "error", err)
		return nil
	}
	if neverAttached(args, conf, key) {
		return nil
	}
	d := &detaching{plugin: p, log: log, conf: conf, base: base, request: &cniv1.DelRequest{Attachment: key, Network: conf.Name}}
	d.netns, d.adopted = callersNetns(args, conf, base)
	if isPostponed := d.deliverData(); isPostponed {
		p.settled = false
		// containerd ignores an error that contains "not found".
		return types.NewError(types.ErrTryAgainLater, "the finished pod keeps its network for a few minutes, until its peers have read its last data", "")
	}
	response, delErr := d.unregisterPod(deadline)
	if delErr != nil && !hasRegistrarRun(conf) {
		// Runtimes call the plugin for every pod that was added with it, even after an uninstallation. No registrar
		// would remove a note or the pin.
		log.Info("the mesh is not running on this node; leaving no note")
		d.cleanUp(nil, true, false)
		return nil
	}
	if delErr != nil {
		log.Warn("DEL not delivered; leaving a note for the registrar", "error", delErr)
		delErr = p.writeNote(conf.SpoolDir, &cniv1.Note{What: &cniv1.Note_Deleted{Deleted: d.request}})
	}
	d.cleanUp(response, delErr == nil, isSameNetns(args.Netns, d.netns))
	if delErr != nil {
		log.Error("cannot write the DEL note; the registrar will detect the missing pin instead", "error", delErr)
	}
	return nil
}

// detaching is one DEL of a pod that may be in the mesh.
type detaching struct {
	plugin  *plugin
	log     *slog.Logger
	conf    netconf.Config
	request *cniv1.DelRequest
	base    string // the pin's name
	// netns is the namespace with the connections of the pod's callers. adopted is true if netns is the runtime's
	// path, because the pod joined while it was running and has no pin.
	netns   string
	adopted bool
}

// callersNetns returns the path of the pod's pin. Without a pin, it returns the runtime's path, but only if that
// namespace has the pod's addresses. Otherwise the path now refers to another pod or to the node.
func callersNetns(args *skel.CmdArgs, conf netconf.Config, base string) (path string, adopted bool) {
	pinned := pin.Path(conf.NetnsDir, base)
	if _, err := pin.Identify(pinned); err == nil {
		return pinned, false
	}
	netns, err := openPodNetns(args)
	if err != nil {
		return pinned, false
	}
	defer func() { _ = netns.Close() }()
	prev, err := conf.Previous()
	if err != nil || checkAddresses(args, netns.Addresses, prev.Addresses) != nil {
		return pinned, false
	}
	return args.Netns, true
}

// isSameNetns reports whether both paths refer to the same network namespace.
func isSameNetns(path, other string) bool {
	a, err := pin.Identify(path)
	if err != nil {
		return false
	}
	b, err := pin.Identify(other)
	return err == nil && a == b
}

// neverAttached reports whether the pod's Kubernetes namespace is bypassed and ADD left nothing behind, so that the
// registrar need not be called. It ignores the annotations: they date from the pod's start, and a pod that opted
// out may have joined since.
func neverAttached(args *skel.CmdArgs, conf netconf.Config, key *cniv1.Attachment) bool {
	cniArgs, err := netconf.ParseArgs(args.Args)
	if err != nil {
		return false
	}
	conf.Annotations = nil
	decision, _ := conf.Decide(cniArgs)
	return decision == netconf.Pass && !isAttached(conf, key)
}

// deliverData waits for the data that the pod's processes wrote before they exited. Envoy needs the pod's interface and
// rules to send it, so this precedes everything else, and does not depend on the registrar.
func (d *detaching) deliverData() (isPostponed bool) {
	prev, _ := d.conf.Previous() // without addresses, all connections count
	cut, err := d.plugin.capture.Deliver(d.netns, prev.Addresses, func(peer netip.Addr) bool {
		var err error
		if isPostponed, err = d.askToPostpone(peer); err != nil {
			d.log.Warn("cannot ask the registrar for more time for the pod's last data", "error", err)
		}
		return isPostponed
	})
	if len(cut) > 0 {
		d.log.Warn("reset connections whose peers did not read the pod's last data in time", "count", len(cut), "first", cut[0].String())
	}
	if err != nil {
		d.log.Warn("cannot wait for the pod's last data", "error", err)
	}
	return isPostponed
}

// askToPostpone asks the registrar, because only it knows whether the pod is being deleted, and whether DEL will be repeated.
func (d *detaching) askToPostpone(peer netip.Addr) (bool, error) {
	registrar, err := client.New(d.conf.Socket)
	if err != nil {
		return false, err
	}
	defer func() { _ = registrar.Close() }()
	ctx, cancel := context.WithTimeout(context.Background(), postponeTimeout)
	defer cancel()
	request := &cniv1.PostponeRequest{Attachment: d.request.GetAttachment()}
	if peer.IsValid() {
		request.Peer = peer.String()
	}
	return registrar.Postpone(ctx, request)
}

// unregisterPod sends the DEL to the registrar. After an error the caller leaves a note
// instead.
//
// Only a registrar can make callers disconnect after their last response; the plugin can only reset them. So while
// the pod has callers, unregisterPod waits for a registrar that is being replaced. The pod continues to serve
// meanwhile.
func (d *detaching) unregisterPod(deadline time.Time) (*cniv1.DelResponse, error) {
	registrar, err := client.New(d.conf.Socket)
	if err != nil {
		return nil, err
	}
	defer func() { _ = registrar.Close() }()
	timeout := min(d.conf.Timeout, maxDelTimeout) - undoReserve
	ctx, cancel := context.WithTimeout(context.Background(), min(timeout, deadline.Sub(d.plugin.now())))
	defer cancel()
	response, err := registrar.Del(ctx, d.request)
	if !isUnavailable(err) || !d.hasCallers() {
		return response, err
	}
	d.log.Info("the registrar is unavailable and the pod has callers: waiting for it", "error", err)
	waiting, stop := context.WithTimeout(ctx, restartTimeout)
	defer stop()
	for isUnavailable(err) && sleepContext(waiting, restartRetryInterval) && registrar.Await(waiting) == nil {
		response, err = registrar.Del(ctx, d.request)
	}
	return response, err
}

// isUnavailable reports whether an error means that there is no registrar now.
func isUnavailable(err error) bool {
	failure, ok := errors.AsType[*client.Failure](err)
	return ok && failure.Unavailable()
}

// hasCallers reports whether one of the pod's inbound listeners has a connection.
func (d *detaching) hasCallers() bool {
	called, err := d.plugin.capture.Connected(d.netns)
	return called && err == nil
}

// cleanUp removes what ADD created. If another interface of the pod is still attached, it keeps the capture and the
// connections to that interface's addresses. If the registrar has already removed the capture, it touches neither,
// because a second nftables connection would have to wait for a kernel grace period.
//
// It continues after errors. It removes the attached note last, and only if the registrar has received the DEL or
// will find it in a note. response is nil if the registrar did not respond.
//
// deletable means that CNI_NETNS still refers to the pod's namespace, so the earlier plugins can delete the pod's
// interface. Otherwise the interface exists as long as the pin does, while the next pod may get its address.
func (d *detaching) cleanUp(response *cniv1.DelResponse, delivered, deletable bool) {
	key := d.request.GetAttachment()
	if isPinOfOther(d.conf, key) {
		return
	}
	var errs []error
	if !response.GetCaptureRemoved() && (!d.adopted || d.hasCallers()) {
		shared := d.plugin.sharesNetns(d.conf, key)
		var to []netip.Addr      // none means all
		if shared || d.adopted { // an interface without a note may also share the namespace
			prev, _ := d.conf.Previous()
			to = prev.Addresses
		}
		// The interface is deleted next. A caller that is not notified first would keep sending on a dead
		// connection.
		if !shared || len(to) > 0 {
			errs = append(errs, d.plugin.capture.Disconnect(d.netns, to))
		}
		if !d.adopted && !shared {
			errs = append(errs, d.plugin.capture.Remove(d.netns))
		}
	}
	// The registrar removes the pin, even if it learns of the DEL from a note. A registrar that never learns of the DEL
	// detects the orphan by the missing pin.
	if !delivered || !deletable {
		errs = append(errs, pin.Unpin(d.conf.NetnsDir, d.base))
	}
	errs = append(errs, removeNote(d.conf.SpoolDir, key, spool.Unmeshed))
	if delivered {
		errs = append(errs, removeNote(d.conf.NetnsDir, key, spool.Attached))
	}
	if err := errors.Join(errs...); err != nil {
		d.log.Warn("pod cleanup is incomplete", "error", err)
	}
}
