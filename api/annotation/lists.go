package annotation

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
)

// emptyListFix is the fix for an empty value of a list that is empty by default.
const emptyListFix = "remove the key, or add an entry"

// parseMetadata reads the keys under KeyMetadataPrefix in the order of their names.
func (p *parser) parseMetadata() map[string]string {
	var found map[string]string
	for _, key := range slices.Sorted(maps.Keys(p.annotations)) {
		name, ok := strings.CutPrefix(key, KeyMetadataPrefix)
		if !ok {
			continue
		}
		value, _ := p.trimmedValue(key)
		switch {
		case !authority.ValidLabel(name):
			// Keys are case-sensitive in Kubernetes, so a pod could have both spellings.
			const problem = "the key is not a DNS label"
			label := translateLabel(lowerASCII(name))
			if !authority.ValidLabel(label) || isReservedKey(label) || !p.failIfFits(key, problem, "name it "+strconv.Quote(label)) {
				p.addError(key, problem, labelFix)
			}
		case isReservedKey(name):
			p.addError(key, "the key is reserved", "use a name other than ip, pod, node, namespace")
		case len(value) > MaxMetadataValue:
			p.addError(key, fmt.Sprintf("value of %d bytes", len(value)), fmt.Sprintf("use at most %d bytes", MaxMetadataValue))
		case !utf8.ValidString(value):
			p.addError(key, "value is not UTF-8", "write it as text")
		default:
			if found == nil {
				found = make(map[string]string)
			}
			found[name] = value
		}
		if len(found) > MaxMetadata {
			p.addError(key, fmt.Sprintf("more than %d subset keys", MaxMetadata), "remove some")
			break
		}
	}
	return found
}

// isReservedKey reports whether the mesh itself sets a subset key of this name.
func isReservedKey(name string) bool {
	switch name {
	case "ip", "pod", "node", "namespace":
		return true
	}
	return false
}

// toNobody is the value of endpoint.aether.io/export-to that exports the service to no mesh.
const toNobody = "none"

// ParseExportTo reads the value of endpoint.aether.io/export-to on a namespace. The error is an Errors.
func ParseExportTo(value string) ([]string, error) {
	p := &parser{annotations: map[string]string{KeyExportTo: value}}
	if list := p.exportTo(); len(p.errs) == 0 {
		return list, nil
	}
	return nil, p.errs
}

// exportTo reads the meshes that may call the service. "none" differs from an absent annotation, with which
// the pod inherits its namespace's list.
func (p *parser) exportTo() []string {
	if value, _ := p.lowerValue(KeyExportTo); value == toNobody {
		return nil
	}
	var list []string
	// Removing the key is not the fix for an empty value: the namespace's list would apply.
	for _, element := range p.splitList(KeyExportTo, `list the meshes, or write "none" to export nothing`) {
		name := lowerASCII(element)
		if !authority.ValidLabel(name) {
			p.failSpelling(KeyExportTo, element, quoteTruncated(element, maxEntryText)+" is not a mesh name", `write the names of FederationPeers, as in "mesh-b,mesh-c", or "none"`)
			continue
		}
		list = append(list, name)
	}
	slices.Sort(list)
	list = slices.Compact(list)
	if n := len(strings.Join(list, ",")); n > MaxExportTo {
		p.addError(KeyExportTo, fmt.Sprintf("list of %d bytes", n), fmt.Sprintf("use at most %d bytes", MaxExportTo))
	}
	return list
}

// parseUpstreams reads the services that the pod calls.
func (p *parser) parseUpstreams() []string {
	var list []string
	for _, element := range p.splitList(KeyUpstreams, emptyListFix) {
		name := lowerASCII(element)
		service, namespace, two := strings.Cut(name, ".")
		if !authority.ValidLabel(service) || two && !authority.ValidLabel(namespace) {
			p.failSpelling(KeyUpstreams, element, quoteTruncated(element, maxEntryText)+" is not a service name", `write "payments" or "payments.shop"`)
			continue
		}
		list = append(list, name)
	}
	slices.Sort(list)
	list = slices.Compact(list)
	p.checkCount(KeyUpstreams, len(list), MaxUpstreams)
	return list
}

// excludePorts reads the destination ports that are never captured. The mesh's own ports are allowed, because
// they are reserved only inside the pod.
func (p *parser) excludePorts() []uint16 {
	var list []uint16
	for _, element := range p.splitList(KeyExcludePorts, emptyListFix) {
		n, err := port.ParseNumber(element)
		if err != nil {
			problem, fix := describeBadPort(element, err, `write 1-65535, as in "25,3306"`)
			p.failSpelling(KeyExcludePorts, element, problem, fix)
			continue
		}
		list = append(list, n)
	}
	slices.Sort(list)
	list = slices.Compact(list)
	p.checkCount(KeyExcludePorts, len(list), MaxExclusions)
	return list
}

// excludeRanges reads the destination CIDRs that are never captured. It drops ranges that another range
// contains, because the kernel's sets reject overlaps.
func (p *parser) excludeRanges() []netip.Prefix {
	const fix = `write "10.0.0.0/8" or "fd00::/8"`
	var list []netip.Prefix
	for _, element := range p.splitList(KeyExcludeRanges, emptyListFix) {
		prefix, err := parseRange(element)
		switch {
		case err != nil:
			p.failSpelling(KeyExcludeRanges, element, quoteTruncated(element, maxEntryText)+" is not a CIDR", fix)
		case prefix.Addr().Is4In6():
			p.failSpelling(KeyExcludeRanges, element, quoteTruncated(element, maxEntryText)+" is IPv4-mapped", fix)
		default:
			list = append(list, prefix.Masked())
		}
	}
	// Sort by address and then by length, so that a range precedes the ranges that it contains.
	slices.SortFunc(list, netip.Prefix.Compare)
	var apart []netip.Prefix
	for _, prefix := range list {
		if len(apart) == 0 || !apart[len(apart)-1].Overlaps(prefix) {
			apart = append(apart, prefix)
		}
	}
	p.checkCount(KeyExcludeRanges, len(apart), MaxExclusions)
	return apart
}

// parseRange reads a CIDR, or an address, which stands for one host.
func parseRange(text string) (netip.Prefix, error) {
	address, length, ok := strings.Cut(text, "/")
	if !ok {
		length = "32"
		if strings.Contains(address, ":") {
			length = "128"
		}
	}
	return netip.ParsePrefix(trimBlanks(address) + "/" + trimBlanks(length))
}

// checkCount reports a list that is too long.
func (p *parser) checkCount(key string, n, most int) {
	if n > most {
		p.addError(key, fmt.Sprintf("%d entries, more than %d", n, most), "remove some")
	}
}
