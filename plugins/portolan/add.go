package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/client"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/netconf"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/pin"
)

// add implements ADD. It returns the previous result unchanged. For a meshed pod, it returns only after the
// registrar has confirmed that the pod's listeners are open and the pod's traffic is captured. It validates all
// input before it changes anything, and undoes its changes after a later error.
func (p *plugin) add(args *skel.CmdArgs) error {
	start := p.now()
	conf, err := netconf.Parse(args.StdinData)
	if err != nil {
		return err
	}
	if err := p.checkOrigin(conf.Origin); err != nil {
		return err
	}
	netns, err := openPodNetns(args)
	if err != nil {
		return err
	}
	defer func() { _ = netns.Close() }()
	cniArgs, err := netconf.ParseArgs(args.Args)
	if err != nil {
		return err
	}
	decision, why := conf.Decide(cniArgs)
	var addresses func() ([]netip.Addr, error)
	if decision != netconf.Pass {
		addresses = inBackground(netns.Addresses) // while the next steps run
		defer func() { _, _ = addresses() }()     // it needs netns open
	}
	prev, err := conf.Previous()
	if err != nil {
		return err
	}
	log := p.log.With("container", args.ContainerID, "interface", args.IfName, "pod", cniArgs.Pod())
	if decision != netconf.Pass {
		// The connection is closed when the process exits.
		registrar, err := client.New(conf.Socket)
		if err != nil {
			return cniError(err)
		}
		a := &attaching{
			plugin: p, log: log, conf: conf, netns: netns, deadline: start.Add(conf.Timeout), registrar: registrar,
			request: p.addRequest(args, conf, prev, cniArgs), addressErr: checkAddresses(args, addresses, prev.Addresses),
		}
		if err := a.run(decision == netconf.Join); err != nil {
			return cniError(err)
		}
	} else {
		log.Info("passed through", "reason", why)
	}
	p.result = prev.Document
	return nil
}

// checkOrigin returns CNI code 11 if the network plugin has changed its configuration since the mesh copied it, as it can at boot.
// The pod would otherwise keep a network with the old settings. The runtime's next attempt uses the new copy.
func (p *plugin) checkOrigin(origin ownedlist.Origin) error {
	if origin == (ownedlist.Origin{}) {
		return nil
	}
	isOutdated, err := origin.Refresh(p.now())
	if err != nil {
		p.log.Warn("cannot compare the network configuration with its source", "error", err)
	}
	if isOutdated {
		return types.NewError(types.ErrTryAgainLater, origin.Source+" has changed: the next attempt uses the new configuration", "")
	}
	return nil
}

// checkAddresses returns CNI code 7 unless the namespace has all addresses of the previous result. A mismatch means
// that the result or the namespace belongs to another pod.
func checkAddresses(args *skel.CmdArgs, addresses func() ([]netip.Addr, error), addrs []netip.Addr) error {
	there, err := addresses()
	if err != nil {
		return types.NewError(types.ErrIOFailure, fmt.Sprintf("the interfaces in CNI_NETNS=%s cannot be read", args.Netns), err.Error())
	}
	for _, a := range addrs {
		if !slices.Contains(there, a) {
			return types.NewError(types.ErrInvalidNetworkConfig,
				fmt.Sprintf("prevResult has the address %s, which no interface in CNI_NETNS=%s has: check the plugins before portolan", a, args.Netns), "")
		}
	}
	return nil
}

// openPodNetns opens CNI_NETNS and rejects the plugin's own namespace before anything is changed. The CNI library
// makes that check only after the command has run.
func openPodNetns(args *skel.CmdArgs) (*pin.Namespace, error) {
	netns, err := pin.Open(args.Netns)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, pin.ErrNotNamespace):
		return nil, types.NewError(types.ErrInvalidEnvironmentVariables,
			fmt.Sprintf("CNI_NETNS=%s is not a network namespace: the runtime must create the sandbox first", args.Netns), err.Error())
	case err != nil:
		return nil, types.NewError(types.ErrIOFailure, fmt.Sprintf("CNI_NETNS=%s cannot be opened", args.Netns), err.Error())
	}
	if err := rejectOwnNetns(args, netns.ID); err != nil {
		return nil, errors.Join(err, netns.Close())
	}
	return netns, nil
}

// rejectOwnNetns returns CNI code 8 for the plugin's own namespace, unless CNI_NETNS_OVERRIDE
// allows it.
func rejectOwnNetns(args *skel.CmdArgs, id pin.ID) error {
	if args.NetnsOverride == "1" || strings.EqualFold(args.NetnsOverride, "true") {
		return nil
	}
	own, err := pin.Own()
	if err != nil {
		return types.NewError(types.ErrIOFailure, "own network namespace cannot be read: is /proc mounted?", err.Error())
	}
	if own == id {
		return types.NewError(types.ErrInvalidNetNS,
			fmt.Sprintf("CNI_NETNS=%s is the plugin's own network namespace: the mesh never captures the node", args.Netns), "")
	}
	return nil
}

// addRequest returns the request for the registrar. It truncates lists that exceed their limits and logs a warning.
// No pod of a real runtime reaches those limits.
func (p *plugin) addRequest(args *skel.CmdArgs, conf netconf.Config, prev netconf.Previous, cniArgs netconf.Args) *cniv1.AddRequest {
	return &cniv1.AddRequest{
		Attachment:       &cniv1.Attachment{ContainerId: args.ContainerID, Ifname: args.IfName},
		Network:          conf.Name,
		Netns:            args.Netns,
		Addresses:        p.formatAddresses("addresses", prev.Addresses, cniv1.MaxAddresses),
		CniArgs:          cniArgs,
		Annotations:      conf.Annotations,
		AnnotationsKnown: conf.AnnotationsKnown,
		DnsServers:       p.formatAddresses("dns servers", prev.Nameservers, cniv1.MaxDNSServers),
		RuntimeNetns:     args.Netns,
		DnsConfig:        conf.DNS,
	}
}

func (p *plugin) formatAddresses(what string, addrs []netip.Addr, most int) []string {
	if len(addrs) > most {
		p.log.Warn("list truncated to its limit", "of", what, "given", len(addrs), "used", most)
		addrs = addrs[:most]
	}
	out := make([]string, len(addrs))
	for i, a := range addrs {
		out[i] = a.String()
	}
	return out
}
