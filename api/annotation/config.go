package annotation

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
)

// Limits of one pod: the same as those of the records that carry the values
// (portolan.endpoint.v1, portolan.cni.v1).
const (
	// MaxPorts is how many ports a pod serves at most.
	MaxPorts = 64
	// MaxMetadata is how many subset keys an endpoint has at most.
	MaxMetadata = 32
	// MaxMetadataValue is the longest value of a subset key, in bytes.
	MaxMetadataValue = 253
	// MaxExportTo is the longest list of other meshes, in bytes.
	MaxExportTo = 253
	// MaxUpstreams is how many upstreams a pod declares at most.
	MaxUpstreams = 256
	// MaxExclusions is how many ports, and how many ranges, are excluded at most.
	MaxExclusions = 64
)

// DefaultPort is the port of a pod without a port annotation.
const DefaultPort uint16 = 8080

// Config is the parsed annotations of a pod, with defaults filled in. Everything in it
// belongs to the caller: no slice or map is shared.
type Config struct {
	// Managed is the value of aether.io/managed alone.
	Managed Managed
	// Meshed is true when the pod's annotations ask for the mesh. When it is false and
	// Managed is Unset, the namespace's label decides.
	Meshed bool
	// Default is the default port's number; 0 when the pod serves nothing.
	Default uint16
	// Ports are all ports served, ascending by number, Default among them. Empty
	// for a pure client.
	Ports []port.Port
	// Service is the service's name; empty when the annotation is absent.
	Service string
	// Weight is 1-65535.
	Weight uint32
	// ExportTo are the other meshes that may call the service, sorted, without duplicates.
	ExportTo []string
	// Metadata are the subset keys and values; nil when there are none.
	Metadata map[string]string
	// Upstreams are the services that the pod calls, each "service" or
	// "service.namespace", sorted, without duplicates.
	Upstreams []string
	// ByDestination is true for host-routing "destination".
	ByDestination bool
	// MaxConnections is 1-1000000; 0 when the annotation is absent.
	MaxConnections uint32
	// ExcludePorts are never captured; ascending, without duplicates.
	ExcludePorts []uint16
	// ExcludeRanges are never captured; masked, sorted, none within another.
	ExcludeRanges []netip.Prefix
	// Unknown are the keys under aether.io that have no meaning, sorted. They are reported
	// and are never an error.
	Unknown []string
}

// Parse reads a pod's annotations. It ignores keys outside aether.io.
//
// The error is an Errors with every bad value. Managed, Meshed and Unknown are valid even
// then; the rest of Config is empty. A caller refuses such a pod if it is to join the mesh
// (CNI code 102), and ignores the error otherwise.
//
// If aether.io/managed is "false", Parse reads no other value, so no mistake there keeps
// the pod from starting.
func Parse(annotations map[string]string) (Config, error) {
	cfg := Config{
		Meshed:  OptIn(annotations) == Joined,
		Unknown: unknown(annotations),
	}
	p := &parser{annotations: annotations}
	if value, ok := annotations[KeyManaged]; ok {
		managed, err := parseManaged(value)
		if err != nil {
			p.errs = append(p.errs, err)
		}
		cfg.Managed = managed
	}
	if cfg.Managed == Out {
		return cfg, nil
	}
	partial := cfg
	cfg.Ports, cfg.Default = p.ports()
	cfg.Service = p.service()
	cfg.Weight = p.weight()
	cfg.ExportTo = p.exportTo()
	cfg.Metadata = p.metadata()
	cfg.Upstreams = p.upstreams()
	cfg.ByDestination = p.hostRouting()
	cfg.MaxConnections = p.parseMaxConnections()
	cfg.ExcludePorts = p.excludePorts()
	cfg.ExcludeRanges = p.excludeRanges()
	p.unsupported()
	if len(p.errs) > 0 {
		return partial, p.errs
	}
	return cfg, nil
}

// parser collects the errors in one pod's annotations.
type parser struct {
	annotations map[string]string
	errs        Errors
}

// value returns the value of a key without the blanks and line ends around it: a value that
// was written as a YAML block ends with a line end.
func (p *parser) value(key string) (string, bool) {
	value, ok := p.annotations[key]
	return trim(value), ok
}

// fail records that key's value is bad, up to maxErrors times.
func (p *parser) fail(key, problem, remedy string) {
	if len(p.errs) < maxErrors {
		p.errs = append(p.errs, &Error{Key: key, Value: p.annotations[key], Problem: problem, Remedy: remedy})
	}
}

// labelRemedy is the remedy for a text that is no DNS label.
const labelRemedy = `use a-z, 0-9 and "-" inside, at most 63`

func (p *parser) service() string {
	name, ok := p.value(KeyService)
	if ok && !authority.ValidLabel(name) {
		p.fail(KeyService, "not a DNS label", labelRemedy)
	}
	return name
}

func (p *parser) weight() uint32 {
	text, ok := p.value(KeyWeight)
	if !ok {
		return 1
	}
	// A weight is spelled exactly as a port is: 1-65535 in one way only.
	n, err := port.ParseNumber(text)
	if err != nil {
		p.fail(KeyWeight, "not a whole number in 1-65535", "write one, such as 10")
	}
	return uint32(n)
}

// The values of host-routing.
const (
	byAuthority   = "authority"
	byDestination = "destination"
)

// HostRouting returns the value of the host-routing key that stands for destination.
func HostRouting(destination bool) string {
	if destination {
		return byDestination
	}
	return byAuthority
}

func (p *parser) hostRouting() (destination bool) {
	switch value, ok := p.value(KeyHostRouting); {
	case !ok || value == byAuthority:
	case value == byDestination:
		return true
	default:
		p.fail(KeyHostRouting, `neither "authority" nor "destination"`, `write "destination" for a reverse proxy that keeps the Host`)
	}
	return false
}

// highestMaxConnections is the highest value of max-connections. It exceeds the limit of a whole node.
const highestMaxConnections = 1_000_000

func (p *parser) parseMaxConnections() uint32 {
	text, ok := p.value(KeyMaxConnections)
	if !ok {
		return 0
	}
	n, err := strconv.ParseUint(text, 10, 32)
	// Like ports and weights, the value has no leading zeros, which YAML reads as octal.
	if err != nil || text[0] == '0' || n > highestMaxConnections {
		p.fail(KeyMaxConnections, fmt.Sprintf("not a whole number in 1-%d", highestMaxConnections), "write one, such as 50000")
		return 0
	}
	return uint32(n)
}

// unsupported refuses the keys that this version does not enforce: a security key is never
// accepted without effect. "false" is accepted, as it is the default.
func (p *parser) unsupported() {
	for _, key := range []string{KeyRedirectAll, KeyStrict} {
		switch value, ok := p.value(key); {
		case !ok || value == "false":
		case value == "true":
			p.fail(key, "not supported by this version", `remove the key or set it to "false"`)
		default:
			p.fail(key, `only "false" is supported by this version`, `remove the key`)
		}
	}
	if _, ok := p.annotations[KeyAllow]; ok {
		p.fail(KeyAllow, "not supported by this version", "remove the key")
	}
}

// elements splits a comma list. Blanks and line ends around commas and at the ends are
// dropped. An empty element is reported once for key and left out.
func (p *parser) elements(key string) []string {
	text, ok := p.value(key)
	if !ok {
		return nil
	}
	if text == "" {
		p.fail(key, "empty value", "remove the key, or list something")
		return nil
	}
	var list []string
	empty := false
	for element := range strings.SplitSeq(text, ",") {
		element = trim(element)
		if element == "" {
			if !empty {
				p.fail(key, "empty element", "remove the extra comma")
			}
			empty = true
			continue
		}
		list = append(list, element)
	}
	return list
}

// trim drops the blanks, tabs and line ends around a text.
func trim(s string) string { return strings.Trim(s, " \t\r\n") }
