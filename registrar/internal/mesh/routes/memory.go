package routes

import (
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/convert"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The bytes of heap that Envoy 1.40 holds for the parts of a route. TestWireRouteMemory compares them with a real Envoy.
const (
	// hostBytes is for the virtual host, and for its routes that belong to no rule.
	hostBytes      = 4000
	matchBytes     = 2000
	conditionBytes = 500
	regexBytes     = 2000
	backendBytes   = 700
	headerBytes    = 700
	removalBytes   = 100
	mirrorBytes    = 6000
	retryBytes     = 2500
	methodsBytes   = 3500
	// A route for a parent in another namespace also matches the callers, and the other callers need a route to the pods.
	foreignHostBytes  = 5000
	foreignMatchBytes = 700
	// textCopies is how often Envoy holds a name or a value, such as in the configuration that it has received.
	textCopies = 3
)

const (
	// hostnameTables is the number of route tables that hold the rules for a port of a mesh hostname.
	hostnameTables = 2
	// assumedPorts is what OtherPorts counts for. The real number depends on pods, which must not decide a route's status.
	assumedPorts = 8
)

// Memory holds the bytes of Envoy's heap that a route takes for one port and IP family.
type Memory struct {
	// Own is for a parent in the route's namespace, and Foreign for any other parent.
	Own, Foreign int
}

// EstimateMemory ignores weights and whether references resolve, so that neither a rollout nor a backend's owner can change
// the result.
func EstimateMemory(r *model.Route) Memory {
	size, foreign := hostBytes, foreignHostBytes
	for _, rule := range r.Rules {
		action, copies := estimateAction(rule)+textCopies*len(r.Key.Namespace+r.Key.Name+rule.Name), 1
		if removesPrefix(rule.Rewrite) || rule.Redirect != nil && removesPrefix(rule.Redirect.Path) {
			copies = 2 // Envoy needs one route for /a, and another for /a/
		}
		for _, m := range rule.Matches {
			routes := copies
			if rule.HasRetries() && m.Method == "" {
				routes *= 2 // idempotent methods have their own route
				size += copies * methodsBytes
			}
			size += routes * (estimateMatch(m) + action)
			foreign += routes * foreignMatchBytes
		}
	}
	return Memory{Own: size, Foreign: size + foreign}
}

// listClaims returns the memory that each accepted parentRef needs for all of its ports.
func (s *Set) listClaims(p parent, attached []*attachment) (out []claim) {
	copies := max(1, len(p.spec.ClusterIPs))
	if p.Kind == model.MeshTarget {
		copies = hostnameTables
	}
	for _, a := range attached {
		key, ports, size := a.claimKey(), len(a.ports), s.memory[a.route.Key].Own
		if key.isForeign {
			size = s.memory[a.route.Key].Foreign
		}
		if slices.Contains(a.ports, OtherPorts) {
			ports += assumedPorts - 1
		}
		if ports > 0 {
			out = append(out, claim{claimKey: key, created: a.route.Created, bytes: size * ports * copies})
		}
	}
	return out
}

func removesPrefix(c *model.PathChange) bool { return c != nil && c.IsPrefix && c.Value == "/" }

func estimateMatch(m model.RouteMatch) int {
	size := matchBytes + estimateText(m.Path)
	if m.Method != "" {
		size += conditionBytes
	}
	for _, condition := range slices.Concat(m.Headers, m.Query) {
		size += conditionBytes + estimateText(condition)
	}
	return size
}

func estimateText(m model.TextMatch) int {
	size := textCopies * len(m.Name+m.Value)
	if m.Type != model.MatchRegex {
		return size
	}
	// RE2 keeps a table with a cell for each instruction and each class of bytes that the expression distinguishes, so a long
	// expression can take 200 KB. Each escape may name another class.
	const instructionBytes, cellBytes = 16, 5
	classes := len(slices.Compact(slices.Sorted(slices.Values([]byte(m.Value))))) + strings.Count(m.Value, `\`)
	return size + regexBytes + convert.EstimateInstructions(m.Value)*(instructionBytes+cellBytes*classes)
}

// estimateAction returns what Envoy repeats for each match of a rule.
func estimateAction(rule model.RouteRule) int {
	size := len(rule.Mirrors)*mirrorBytes + estimatePath(rule.Rewrite)
	for _, b := range rule.Backends {
		size += backendBytes + estimateHeaders(b.Request) + estimateHeaders(b.Response) + textCopies*len(b.Host+b.Target.Service.String())
		for key, value := range b.Selector {
			size += textCopies * len(key+value)
		}
	}
	if rule.Retry != nil {
		size += retryBytes + len(rule.Retry.Codes)*2*conditionBytes // from the application, and from a fault
	}
	if r := rule.Redirect; r != nil {
		size += estimateHeaders(r.Response) + estimatePath(r.Path) + textCopies*len(r.Host)
	}
	return size
}

func estimatePath(c *model.PathChange) int {
	if c == nil {
		return 0
	}
	return estimateFormat(c.Value)
}

func estimateHeaders(c model.HeaderChanges) (size int) {
	for _, name := range c.Remove {
		size += removalBytes + textCopies*len(name)
	}
	for _, h := range c.Add {
		size += headerBytes + textCopies*len(h.Name) + estimateFormat(h.Value)
	}
	return size
}

// estimateFormat is for a value that Envoy parses as a format string, in which each percent sign is doubled.
func estimateFormat(value string) int { return textCopies * (len(value) + strings.Count(value, "%")) }
