package annotation

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
)

// Per-pod limits. They match the limits of the messages that carry the values (portolan.endpoint.v1,
// portolan.cni.v1).
const (
	// MaxPorts is the maximum number of ports that a pod serves.
	MaxPorts = 64
	// MaxMetadata is the maximum number of subset keys of an endpoint.
	MaxMetadata = 32
	// MaxMetadataValue is the longest value of a subset key, in bytes.
	MaxMetadataValue = 253
	// MaxExportTo is the longest list of other meshes, in bytes.
	MaxExportTo = 253
	// MaxUpstreams is the maximum number of upstreams that a pod declares.
	MaxUpstreams = 256
	// MaxExclusions is the maximum number of excluded ports, and of excluded ranges.
	MaxExclusions = 64
)

// DefaultPort is the port of a pod without a port annotation.
const DefaultPort uint16 = 8080

// Config holds a pod's parsed annotations, with defaults filled in. The caller owns it and all its slices and
// maps.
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
	// OnDemandPorts always count as open; sorted, without duplicates.
	OnDemandPorts []PortRange
	// Service is the service's name; empty when the annotation is absent.
	Service string
	// Weight is 1-65535.
	Weight uint32
	// Balancing is the result of SelectBalancing. Its values may be invalid.
	Balancing map[string]string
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

// Parse reads a pod's annotations. It ignores keys outside aether.io. It does not read access rules, which also
// depend on the pod's Namespace; see ResolveAccess.
//
// The error is an Errors with every bad value. Managed, Meshed and Unknown are valid even then, and the rest
// of Config is empty. A caller refuses such a pod if it would join the mesh (CNI code 102), and ignores the
// error otherwise.
//
// If aether.io/managed is "false", Parse reads no other value, so no mistake there keeps
// the pod from starting.
func Parse(annotations map[string]string) (Config, error) {
	p := &parser{annotations: annotations}
	cfg := p.parse()
	cfg.Meshed, cfg.Unknown = OptIn(annotations) == Joined, findUnknownKeys(annotations)
	if len(p.errs) > 0 {
		return Config{Managed: cfg.Managed, Meshed: cfg.Meshed, Unknown: cfg.Unknown}, p.errs
	}
	return cfg, nil
}

// parser collects the errors in one pod's annotations.
type parser struct {
	annotations map[string]string
	errs        Errors
	// corrected is the key whose error shows its complete correct value. Further errors for it
	// would repeat that value.
	corrected string
	// verifying is true in a parser that checks a suggestion, which must not produce another suggestion.
	verifying bool
}

// parse reads every value. The result is meaningful only if p.errs stays empty.
func (p *parser) parse() Config {
	cfg := Config{Managed: p.parseManaged()}
	if cfg.Managed == Out {
		return cfg
	}
	cfg.Ports, cfg.Default = p.parsePorts()
	cfg.OnDemandPorts = p.parseOnDemandPorts()
	cfg.Service = p.parseService()
	cfg.Weight = p.parseWeight()
	cfg.Balancing = SelectBalancing(p.annotations)
	cfg.ExportTo = p.exportTo()
	cfg.Metadata = p.parseMetadata()
	cfg.Upstreams = p.parseUpstreams()
	cfg.ByDestination = p.hostRouting()
	cfg.MaxConnections = p.parseMaxConnections()
	cfg.ExcludePorts = p.excludePorts()
	cfg.ExcludeRanges = p.excludeRanges()
	p.rejectUnsupported()
	return cfg
}

// trimmedValue returns the value of a key without surrounding whitespace. A value written as a YAML block ends
// with a newline.
func (p *parser) trimmedValue(key string) (string, bool) {
	value, ok := p.annotations[key]
	return trimBlanks(value), ok
}

// lowerValue is trimmedValue for keywords and DNS names, which are case-insensitive.
func (p *parser) lowerValue(key string) (string, bool) {
	value, ok := p.trimmedValue(key)
	return lowerASCII(value), ok
}

// addError records that key's value is bad, up to maxErrors times.
func (p *parser) addError(key, problem, fix string) {
	if len(p.errs) < maxErrors && key != p.corrected {
		p.errs = append(p.errs, &Error{Key: key, Value: p.annotations[key], Problem: problem, Fix: fix})
	}
}

// failSpelling is addError for an entry, or a whole value, that may be in another notation. The fix is the
// corrected value if that is known and fits into the message, otherwise the corrected entry, and otherwise the
// fallback.
func (p *parser) failSpelling(key, entry, problem, fallback string) {
	if len(p.errs) == maxErrors || key == p.corrected {
		return
	}
	if value := p.suggestValue(key, p.annotations[key]); value != "" && p.failIfFits(key, problem, "write "+strconv.Quote(value)) {
		p.corrected = key
		return
	}
	if value := p.suggestValue(key, entry); value == "" || strings.EqualFold(value, entry) || !p.failIfFits(key, problem, "replace it with "+strconv.Quote(value)) {
		p.addError(key, problem, fallback)
	}
}

// failIfFits calls addError unless the message would be too long, and reports whether it did.
func (p *parser) failIfFits(key, problem, fix string) bool {
	e := Error{Key: key, Value: p.annotations[key], Problem: problem, Fix: fix}
	if len(e.Error()) >= maxLine {
		return false
	}
	p.addError(key, problem, fix)
	return true
}

// labelFix is the fix for a string that is not a DNS label.
const labelFix = `use 1-63 characters: a-z, 0-9, inner "-"`

func (p *parser) parseService() string {
	name, ok := p.lowerValue(KeyService)
	if ok && !authority.ValidLabel(name) {
		p.failSpelling(KeyService, name, "not a DNS label", labelFix)
	}
	return name
}

func (p *parser) parseWeight() uint32 {
	text, ok := p.trimmedValue(KeyWeight)
	if !ok {
		return 1
	}
	// A weight has the same syntax and range as a port number.
	n, err := port.ParseNumber(text)
	if err != nil {
		p.failSpelling(KeyWeight, text, "not an integer in 1-65535", "use a value such as 10")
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
	switch value, ok := p.lowerValue(KeyHostRouting); {
	case !ok || value == byAuthority:
	case value == byDestination:
		return true
	default:
		p.failSpelling(KeyHostRouting, value, `neither "authority" nor "destination"`, `write "destination" for a reverse proxy that keeps the Host`)
	}
	return false
}

// highestMaxConnections is the highest value of max-connections. It exceeds the limit of a whole node.
const highestMaxConnections = 1_000_000

func (p *parser) parseMaxConnections() uint32 {
	text, ok := p.trimmedValue(KeyMaxConnections)
	if !ok {
		return 0
	}
	n, err := strconv.ParseUint(text, 10, 32)
	// Like ports and weights, the value has no leading zeros, which YAML reads as octal.
	if err != nil || text[0] == '0' || n > highestMaxConnections {
		p.failSpelling(KeyMaxConnections, text, fmt.Sprintf("not an integer in 1-%d", highestMaxConnections), "use a value such as 50000")
		return 0
	}
	return uint32(n)
}

// rejectUnsupported refuses the key that this version does not enforce, so that a security setting is never
// silently ignored. It accepts "false", which is the default.
func (p *parser) rejectUnsupported() {
	switch value, ok := p.lowerValue(KeyRedirectAll); {
	case !ok || value == "false":
	case value == "true":
		p.addError(KeyRedirectAll, "not supported by this version", `remove the key or set it to "false"`)
	default:
		p.failSpelling(KeyRedirectAll, value, `only "false" is supported by this version`, `remove the key`)
	}
}

// splitList splits a comma-separated list and trims whitespace from each element. An empty value or element is
// an error, because it may be a truncated value. emptyFix is the fix for an empty value.
func (p *parser) splitList(key, emptyFix string) []string {
	text, ok := p.trimmedValue(key)
	if !ok {
		return nil
	}
	if strings.Trim(text, blanks+",") == "" {
		p.addError(key, "empty value", emptyFix)
		return nil
	}
	var list []string
	empty := false
	for element := range strings.SplitSeq(text, ",") {
		element = trimBlanks(element)
		if element == "" {
			if !empty {
				p.addError(key, "empty element", "remove the extra comma")
			}
			empty = true
			continue
		}
		list = append(list, element)
	}
	return list
}

// blanks are the characters that are ignored around values, elements and operators.
const blanks = " \t\r\n"

// trimBlanks removes leading and trailing whitespace.
func trimBlanks(s string) string { return strings.Trim(s, blanks) }

// lowerASCII converts A-Z only. strings.ToLower would turn the Kelvin sign into a valid "k".
func lowerASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, s)
}
