package resource

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
)

// Inputs describes the parameters on which one listener depends. A running Envoy keeps another release's listener while they
// are equal, so they must change exactly when the listener does, and each release must write them in the same way. Omit a new
// parameter while it has its default value.
type Inputs string

// NoInputs are the inputs of a listener without parameters.
const NoInputs Inputs = "[]"

// formatInputs returns the inputs of a listener that depends on these values, in this order.
func formatInputs(values ...string) Inputs { return Inputs(fmt.Sprintf("%q", values)) }

// formatSet joins values whose order and repetition do not matter.
func formatSet[T any](values []T, format func(T) string) string {
	var out []string
	for _, v := range values {
		out = append(out, format(v))
	}
	slices.Sort(out)
	return strings.Join(slices.Compact(out), ",")
}

// formatList joins values in their order.
func formatList[T fmt.Stringer](values []T) string {
	var out []string
	for _, v := range values {
		out = append(out, v.String())
	}
	return strings.Join(out, ",")
}

func formatPrefixes(prefixes []netip.Prefix) string {
	return formatSet(prefixes, func(p netip.Prefix) string { return p.Masked().String() })
}

// DescribeInputs returns the inputs of the pod's listener with this name.
func (p Pod) DescribeInputs(listener string) Inputs {
	var own []string
	service, ipv6, forServices := p.Service.String(), strconv.FormatBool(p.IPv6), ServiceListenerNames(p.ID)
	switch listener {
	case InboundListener(p.ID):
		own = append(p.listPortInputs(), p.inboundKey().String(), formatList(p.Addresses), formatSet(p.listExportChains(), p.formatExportChain), p.formatExportNames())
	case OutboundHTTPListener(p.ID):
		own = []string{service, ipv6, strconv.FormatBool(p.ByDestination)}
	case OutboundTCPListener(p.ID):
		own = []string{service, ipv6, formatPrefixes(p.VIPRanges)}
	case forServices[0], forServices[1], forServices[2]:
		own = []string{p.ServicesName, ipv6}
	case forServices[3], forServices[4]:
		own = []string{p.ServicesName, formatList(p.Addresses), p.UID, formatSet(p.ListedHTTP, portText)}
	}
	if p.NamesDir != "" && slices.Contains([]string{InboundListener(p.ID), forServices[3], forServices[4]}, listener) {
		own = append(own, p.NamesDir)
	}
	return formatInputs(append([]string{p.Name, p.Netns, p.Identity.SPIFFE()}, own...)...)
}

// listPortInputs returns the inputs of the chains for the pod's mesh hostnames.
func (p Pod) listPortInputs() []string {
	if len(p.Ports) == 0 {
		return nil
	}
	ports := formatSet(p.Ports, func(pt port.Port) string { return portText(pt.Number) + "=" + pt.Protocol.String() })
	out := []string{ports, portText(p.Default), p.Domain, p.Service.String()}
	if slices.ContainsFunc(p.Ports, func(pt port.Port) bool { return pt.Protocol.Class() == port.ClassHTTP }) {
		out = append(out, strings.Join(p.sortedNames(), ","))
	}
	return out
}

// formatExportChain returns the inputs of a chain for exports.
func (p Pod) formatExportChain(c exportChain) string {
	if c.scope.isTarget {
		return c.formatName() + " " + p.ServicesName
	}
	return c.formatName()
}

// formatExportNames returns the SNI values of exports that the listener knows, each with the chain that it selects.
func (p Pod) formatExportNames() string {
	return formatSet(p.listAcceptingExports(), func(e Export) string {
		return p.exportServerName(e) + "=" + exportChain{e.Peer, p.exportScope(e)}.formatName()
	})
}

// DescribeInputs returns the inputs of Ingress.
func (p IngressParams) DescribeInputs() Inputs {
	return formatInputs(formatList(p.Addresses), formatSet(p.ServerNames, strings.Clone))
}

// DescribeInputs returns the inputs of CleartextTCP with this cluster, or of CleartextHTTP if cluster is empty.
func (c CleartextIngress) DescribeInputs(cluster string) Inputs {
	callers := formatSet(c.Callers, func(from Callers) string { return from.Peer + "=" + formatPrefixes(from.Prefixes) })
	if cluster != "" {
		var all []netip.Prefix
		for _, from := range c.Callers {
			all = append(all, from.Prefixes...)
		}
		callers = formatPrefixes(all)
	}
	return formatInputs(formatList(c.Addresses), c.Identity.SPIFFE(), callers, cluster)
}
