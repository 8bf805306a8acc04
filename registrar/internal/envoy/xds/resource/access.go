package resource

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ListAccessFilters names the filters that apply a pod's access rule, rate limits and faults in the filter chains that lead to its application:
// the chains of Inbound if the pod has ports or exports, and of ServiceListeners if it has a ServicesName. Those builders must
// have accepted the pod.
//
// The chains refer to the filters by name (ECDS), even if the rule is empty. A rule inside a chain would make Envoy
// close the connections of allowed callers whenever the rule changes.
func ListAccessFilters(p Pod) (names []string) {
	var scopes []accessScope
	for _, pt := range p.sortedPorts() {
		scopes = append(scopes, p.portScope(pt, p.Identity.TrustDomain))
	}
	for _, c := range p.listExportChains() {
		if !slices.Contains(scopes, c.scope) {
			scopes = append(scopes, c.scope)
		}
	}
	if p.ServicesName != "" {
		scopes = append(scopes, p.anyPortScope(port.HTTP), p.anyPortScope(port.TCP))
	}
	for _, s := range scopes {
		if names = append(names, s.filterName()); !s.isTCP {
			names = append(names, s.limitScope().filterName())
		}
		if s.hasGate {
			names = append(names, s.gateScope().filterName())
		}
	}
	return names
}

// Audience says whose calls a filter decides.
type Audience uint8

// The audiences.
const (
	OwnMesh Audience = iota
	Peers
)

// FindAudience returns the audience of one of the pod's access filters.
func FindAudience(p Pod, name string) Audience {
	if s, _ := parseAccessScope(name); p.isForPeer(s) {
		return Peers
	}
	return OwnMesh
}

// AccessFilter builds the pod's access filter with this name, even if the pod no longer has the port or the export: a
// draining chain must follow the rule too. It returns false if the name is not the name of one of the pod's filters.
func AccessFilter(p Pod, rule access.Rule, name string) (*corev3.TypedExtensionConfig, bool) {
	s, ok := parseAccessScope(name)
	if !ok || s.pod != p.ID {
		return nil, false
	}
	return s.buildFilter(p, rule), true
}

// chooseRule returns the rule for one of the pod's filters.
func (p Pod) chooseRule(s accessScope, rule access.Rule) access.Rule {
	switch {
	case p.RefusesHostnames && !s.isKube():
		return access.Rule{{Port: access.OtherPorts}}
	case p.isForPeer(s) && model.NeedsEntry(s.isKube(), p.Isolated):
		return model.RequireEntries(rule)
	}
	return rule
}

// ParseAccessFilter returns the ID of the pod that an access filter belongs to. ok is false for other names.
func ParseAccessFilter(name string) (podID string, ok bool) {
	s, ok := parseAccessScope(name)
	return s.pod, ok
}

// FormatAccessPrefix returns the start of the names of a pod's access filters.
func FormatAccessPrefix(podID string) string { return "access|" + podID + "|" }

// accessScope describes the calls that one access filter decides. The filter's name identifies it.
type accessScope struct {
	pod string
	// port is anyPort for the chains of ServiceListeners. There the caller chooses the chain, so both chains enforce the
	// rule for every port.
	port uint16
	// isTarget is set if port is the target port of an exported Kubernetes Service.
	isTarget bool
	// clients is the trust domain of the chain's clients.
	clients string
	isTCP   bool
	// isLimit is set for the second filter of an HTTP chain, which applies the rate limits and faults.
	isLimit bool
	// hasGate is set for the HTTP chains of exports, and isGate for the filter that only they have. See buildGateConfig. hasGate is
	// not part of the name.
	hasGate, isGate bool
	// isTranslated is set for the chains of port 15007. It is not part of the name, because they share the filters of
	// port 15009.
	isTranslated bool
}

const (
	anyPort = 0
	// limitClass ends the name of a filter for rate limits and faults. Releases without that filter ignore such a name.
	limitClass = "limit"
	// gateClass does the same for a gate.
	gateClass = "gate"
	// targetSuffix follows the port in the name of a filter with isTarget. Releases without it ignore such a name too.
	targetSuffix = ".svc"
)

// isKube reports whether the scope's calls are for a Kubernetes Service or a pod IP, and not for a mesh hostname.
func (s accessScope) isKube() bool { return s.port == anyPort || s.isTarget }

func (p Pod) portScope(pt port.Port, clients string) accessScope {
	s := accessScope{pod: p.ID, port: pt.Number, clients: clients, isTCP: pt.Protocol.Class() == port.ClassTCP}
	s.hasGate = p.isForPeer(s) && !s.isTCP
	return s
}

func (p Pod) anyPortScope(protocol port.Protocol) accessScope {
	return p.portScope(port.Port{Number: anyPort, Protocol: protocol}, p.Identity.TrustDomain)
}

// filterName returns a name such as access|c1-eth0|5432|example.org|tcp. A port that changes between HTTP and raw TCP
// gets a new name, because Envoy cannot change the type of a filter.
func (s accessScope) filterName() string { return FormatAccessPrefix(s.pod) + s.formatCalls() }

// formatCalls returns the part of the filter's name that follows the pod.
func (s accessScope) formatCalls() string {
	class := chainHTTP
	switch {
	case s.isTCP:
		class = chainTCP
	case s.isLimit:
		class = limitClass
	case s.isGate:
		class = gateClass
	}
	number := portText(s.port)
	if s.isTarget {
		number += targetSuffix
	}
	return strings.Join([]string{number, s.clients, class}, "|")
}

// parseAccessScope is the reverse of filterName. It accepts no other spelling.
func parseAccessScope(name string) (accessScope, bool) {
	parts := strings.Split(name, "|")
	if len(parts) != 5 || slices.Contains(parts, "") || !utf8.ValidString(name) {
		return accessScope{}, false
	}
	digits, isTarget := strings.CutSuffix(parts[2], targetSuffix)
	number, err := strconv.ParseUint(digits, 10, 16)
	s := accessScope{
		pod: parts[1], port: uint16(number), isTarget: isTarget, clients: parts[3],
		isTCP: parts[4] == chainTCP, isLimit: parts[4] == limitClass, isGate: parts[4] == gateClass,
	}
	if err != nil || s.filterName() != name {
		return accessScope{}, false
	}
	return s, true
}

func (s accessScope) buildFilter(p Pod, rule access.Rule) *corev3.TypedExtensionConfig {
	if s.isLimit {
		return packExtension(s.filterName(), s.buildLimitConfig(p))
	}
	if s.isGate {
		return packExtension(s.filterName(), s.buildGateConfig(p))
	}
	return packExtension(s.filterName(), s.buildConfig(p.chooseRule(s, rule), p.DryRun, p.Identity.TrustDomain))
}

// buildConfig returns the content of the filter for a rule. own is this mesh's trust domain. Raw TCP has no requests, so it
// admits only the callers that all of a port's entries admit.
func (s accessScope) buildConfig(rule, dryRun access.Rule, own string) proto.Message {
	switch {
	case !s.isTCP:
		return &httprbacv3.RBAC{Matcher: s.buildRuleMatcher(rule, own), ShadowMatcher: s.buildDryRunMatcher(dryRun, own)}
	case s.port == anyPort:
		return buildAnyPortSelector(selectRule(rule, own, s.clients))
	case s.isTarget:
		return buildPortSelector(selectCallers(rule.Find(s.port).Callers, own, s.clients), tcpApplications)
	default:
		return buildPortSelector(selectCallers(rule.Find(s.port).Callers, own, s.clients), AppClusterName(s.pod, s.port))
	}
}

// allowedCallers holds the identities that one filter chain admits to one port.
type allowedCallers struct {
	// all admits every client that the chain's TLS context accepts.
	all bool
	// ids are whole SPIFFE IDs, and prefixes end with a slash.
	ids, prefixes []string
}

// selectCallers returns the callers that belong to the trust domain clients. Dropping the others ensures that a peer's
// signer cannot pass as an identity of another mesh. own is this mesh's trust domain.
func selectCallers(c access.Callers, own, clients string) allowedCallers {
	if c.AllowsEveryIdentity() {
		return allowedCallers{all: true}
	}
	var out allowedCallers
	for _, identity := range c.Identities {
		switch id, isPrefix := identity.Expand(own); {
		case !strings.HasPrefix(id, "spiffe://"+clients+"/"):
			continue
		case isPrefix:
			out.prefixes = append(out.prefixes, id)
		default:
			out.ids = append(out.ids, id)
		}
	}
	return out
}

// allowedByPort is a rule for the callers of one trust domain.
type allowedByPort struct {
	// ports are the ports with an entry, in ascending order, and callers has their callers.
	ports   []uint16
	callers map[uint16]allowedCallers
	// others are the callers of all other ports.
	others allowedCallers
}

func selectRule(rule access.Rule, own, clients string) allowedByPort {
	out := allowedByPort{callers: map[uint16]allowedCallers{}, others: selectCallers(rule.Find(access.OtherPorts).Callers, own, clients)}
	for _, e := range rule {
		if e.Port != access.OtherPorts {
			out.ports = append(out.ports, e.Port)
			out.callers[e.Port] = selectCallers(e.Callers, own, clients)
		}
	}
	return out
}

// allowsAll reports whether the rule refuses no identity on any port.
func (a allowedByPort) allowsAll() bool {
	return a.others.all && !slices.ContainsFunc(a.ports, func(number uint16) bool { return !a.callers[number].all })
}
