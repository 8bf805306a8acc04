package outside

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// socketCount is the state of one pod's sockets to one destination.
type socketCount struct {
	target
	open, connecting uint64
}

// podWatch reads the table and the DNS responses of one network namespace. It is not safe for concurrent use.
type podWatch struct {
	node *node
	// resolver is nil while its sockets cannot be opened.
	resolver *resolver
	// meter is nil until the table has been programmed or read.
	meter *meter
}

// repair opens the sockets and programs the table if they are missing. It returns false if the table has nothing to read.
func (w *podWatch) repair(pod model.Pod) (hasCounts bool, err error) {
	var resolverErr error
	if w.resolver == nil {
		w.resolver, resolverErr = startResolver(pod.Netns, w.node)
	}
	created, err := w.node.cfg.RuleCache.Ensure(pod.Netns, inbound.OutsideTable, nil, func() (bool, error) {
		return inbound.EnsureOutside(pod.Netns)
	})
	if created {
		w.meter = &meter{}
	}
	return err == nil && !created, errors.Join(err, resolverErr)
}

// read adds the pod's new connections to the node's rows. With listSockets, it also returns the state of its sockets.
func (w *podWatch) read(pod model.Pod, listSockets bool) ([]socketCount, error) {
	var selects func(netip.AddrPort) bool
	if listSockets {
		isOutside := map[netip.AddrPort]bool{}
		selects = func(to netip.AddrPort) bool {
			if _, ok := isOutside[to]; !ok {
				isOutside[to] = !slices.Contains(pod.Addresses, to.Addr()) && !w.node.cfg.IsCarried(pod, to)
			}
			return isOutside[to]
		}
	}
	traffic, err := inbound.ReadOutside(pod.Netns, selects)
	if err != nil {
		return nil, err
	}
	if w.resolver != nil {
		w.resolver.catchUp()
		w.node.metrics.skipped.Add(float64(w.resolver.takeDropped()))
	}
	if w.meter == nil { // the previous registrar has reported these counts
		w.meter = &meter{}
		w.meter.measure(traffic, time.Now(), func(inbound.Destination) (target, bool) { return target{}, false })
	}
	increments, overflow := w.meter.measure(traffic, time.Now(), func(to inbound.Destination) (target, bool) {
		// While a namespace joins, the table sees the calls that the mesh is about to capture.
		return w.nameTarget(pod, to), to.UDP || !w.node.cfg.IsCarried(pod, to.AddrPort)
	})
	if overflow > 0 {
		other := toOther(model.OutsideKey{Namespace: pod.Namespace, Caller: pod.ReportedName()})
		increments = append(increments, increment{key: other, pod: pod.Name, opened: overflow, lastSeen: time.Now()})
	}
	w.node.rows.add(increments)
	var sockets []socketCount
	for to, n := range traffic.Open {
		sockets = append(sockets, socketCount{target: w.nameTarget(pod, to), open: uint64(n)})
	}
	for to, n := range traffic.Connecting {
		sockets = append(sockets, socketCount{target: w.nameTarget(pod, to), connecting: uint64(n)})
	}
	return sockets, nil
}

// nameTarget prefers the Service that has the address, and then the hostname that the pod looked up last.
func (w *podWatch) nameTarget(pod model.Pod, to inbound.Destination) target {
	t := target{Destination: to, pod: pod.Name, key: model.OutsideKey{
		Namespace: pod.Namespace, Caller: pod.ReportedName(), Port: to.Port(), Protocol: model.OutsideTCP,
		Kind: model.OutsideAddress, Destination: to.Addr().String(),
	}}
	if to.UDP {
		t.key.Protocol = model.OutsideUDP
	}
	if service, ok := w.node.cfg.FindService(to.Addr()); ok {
		t.key.Kind, t.key.Destination = model.OutsideService, service.Namespace+"/"+service.Name
	} else if w.resolver != nil {
		if names, externalName := w.resolver.lookup(to.Addr()); len(names) > 0 {
			t.key.Kind, t.key.Destination, t.otherHosts = model.OutsideHost, names[len(names)-1], names[:len(names)-1]
			t.key.ExternalName = externalName
		}
	}
	return t
}

// close closes the sockets in the pod. The table stays.
func (w *podWatch) close() {
	if w.resolver != nil {
		w.resolver.close()
	}
	w.resolver, w.meter = nil, nil
}
