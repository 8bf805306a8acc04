package annotation

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
)

// accessDomain is the prefix of the keys for access rules. The keys for one service use its subdomains.
const accessDomain = "inbound." + ownDomain

// IsAccessKey reports whether key is under inbound.aether.io or one of its subdomains, or has the prefix of a component's rule
// or dry run, even if it is unknown.
func IsAccessKey(key string) bool {
	prefix, _, ok := strings.Cut(lowerASCII(key), "/")
	return ok && (prefix == accessDomain || strings.HasSuffix(prefix, "."+accessDomain) ||
		prefix+"/" == KeyComponentAllowPrefix || prefix+"/" == KeyComponentDryRunPrefix)
}

// HasRule reports whether the annotations of a pod or a Namespace ask for an access rule to be enforced. An invalid
// value counts too, because it must not leave a pod open. A dry run does not count.
func HasRule(annotations map[string]string, onNamespace bool) bool {
	for key, value := range annotations {
		if key == KeyAllow || key == KeyStrict && lowerASCII(trimBlanks(value)) != "false" || onNamespace && HasAllowPrefix(key) {
			return true
		}
	}
	return false
}

// HasAllowPrefix reports whether key is meant as the access rule for one service or component, even if its name is invalid.
func HasAllowPrefix(key string) bool {
	return strings.HasPrefix(key, KeyAllowPrefix) || strings.HasPrefix(key, KeyComponentAllowPrefix)
}

// AccessSource is everything that determines a pod's access rule and its rate limits.
type AccessSource struct {
	// Pod and Namespace are the annotations of the pod and of its Namespace.
	Pod, Namespace map[string]string
	// Names are the pod's service names in the metrics, which select the Namespace's keys for one service. If several
	// have a key, the first name wins. The names of the pod's component come first. Their keys only take precedence, and
	// have no effect on which of the other keys apply.
	Names []string
	// Aliases are the names that the pod would have if it had joined the mesh in another way, in order of precedence. If
	// none of Names has a key, the first alias that has one selects it. A pod therefore keeps its rule when it is renamed.
	// That key may be meant for another workload, so it admits no caller that the pod's own keys refuse.
	Aliases []string
	// Ports are the ports that the pod declares, in its annotations or as containerPorts.
	Ports []uint16
	// LastLimits are the rate limits that a running pod has. ResolveRateLimits keeps the enforced entries that an edit may
	// have made invalid.
	LastLimits RateLimits
}

// Selects reports whether a key of the Namespace applies to the pod. Only a key for one service may not.
func (s AccessSource) Selects(key string) bool {
	prefix, name, isForService := SplitKey(key)
	switch {
	case !isForService:
		return true
	case IsComponentName(name):
		return slices.Contains(s.Names, name)
	case prefix == KeyRateLimitPrefix:
		return slices.Contains(s.selectNames(prefix), name)
	}
	return slices.Contains(s.selectNames(KeyAllowPrefix, prefix), name)
}

// selectNames returns the names for which the Namespace's keys with these prefixes apply to the pod, except those of
// its component.
func (s AccessSource) selectNames(prefixes ...string) []string {
	hasKey := func(name string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool {
			_, ok := s.Namespace[prefix+name]
			return ok
		})
	}
	_, names := SplitNames(s.Names)
	if i := slices.IndexFunc(s.Aliases, hasKey); i >= 0 && !slices.ContainsFunc(names, hasKey) {
		return s.Aliases[i : i+1]
	}
	return slices.Compact(slices.Clone(names))
}

// Access is the result of ResolveAccess.
type Access struct {
	// Rule is the rule to enforce. It is empty if the pod has none.
	Rule access.Rule
	// DryRun is the rule that would be enforced if each dry-run key replaced its allow key. It is empty if no such key
	// applies to the pod.
	DryRun access.Rule
	// DryRunErrors are the invalid dry-run keys. They leave DryRun empty and do not affect Rule.
	DryRunErrors Errors
}

// limitAlias removes the callers from the key of an alias that the pod's own allow and strict keys refuse. The last two
// rules are that key's and the pod's.
func (s AccessSource) limitAlias(selected []string, rules []access.Rule, strict access.Rule) {
	if len(selected) == 0 || slices.Contains(s.Names, selected[0]) {
		return
	}
	alias, own := &rules[len(rules)-2], access.Merge(rules[len(rules)-1], strict)
	var limited access.Rule
	for _, listed := range access.Merge(slices.DeleteFunc(slices.Clone(own), isForOtherPorts), *alias) {
		e, ownEntry := alias.Find(listed.Port), own.Find(listed.Port)
		both := e.Intersect(ownEntry)
		if !both.HasSameCallers(e) && both.HasSameCallers(ownEntry) {
			both.Origin = ownEntry.Origin
			both.Origin.Narrows = e.Origin.Key != ""
		}
		if both.Port = listed.Port; both.Origin.Key != "" {
			limited = append(limited, both)
		}
	}
	*alias = limited
}

func isForOtherPorts(e access.Entry) bool { return e.Port == access.OtherPorts }

// ResolveAccess returns a pod's access rule. A port is decided by the first of these that has an entry for it or for
// "*": the Namespace's key for the pod's component, that for its service, the pod's allow key, the Namespace's allow key, and
// strict on either.
//
// The error is an Errors. The pod must then keep its previous rule, or not start if it has none.
func ResolveAccess(s AccessSource) (Access, error) {
	pod := &accessReader{annotations: s.Pod, ports: s.Ports}
	namespace := &accessReader{annotations: s.Namespace, onNamespace: true}
	var rules, dryRuns []access.Rule
	hasDryRun := false
	read := func(r *accessReader, allowKey, dryRunKey string) {
		rule, dryRun := r.readRule(allowKey, &r.errs), r.readRule(dryRunKey, &r.dryRunErrs)
		hasDryRun = hasDryRun || dryRun != nil
		if dryRun == nil {
			dryRun = rule
		}
		rules, dryRuns = append(rules, rule), append(dryRuns, dryRun)
	}
	components, _ := SplitNames(s.Names)
	for _, name := range components {
		read(namespace, KeyComponentAllowPrefix+name, KeyComponentDryRunPrefix+name)
	}
	enforced, tried := s.selectNames(KeyAllowPrefix), s.selectNames(KeyAllowPrefix, KeyDryRunPrefix)
	for _, name := range tried {
		read(namespace, KeyAllowPrefix+name, KeyDryRunPrefix+name)
	}
	if !slices.Equal(enforced, tried) { // a dry run would displace the key of an alias, which is still in force
		for _, name := range enforced {
			rules = append(rules, namespace.readRule(KeyAllowPrefix+name, &namespace.errs))
		}
	}
	read(pod, KeyAllow, KeyDryRun)
	podStrict := pod.readStrict()
	s.limitAlias(enforced, rules, podStrict)
	s.limitAlias(tried, dryRuns, podStrict)
	read(namespace, KeyAllow, KeyDryRun)
	strict := access.Merge(podStrict, namespace.readStrict())
	pod.rejectUnknownKeys()
	namespace.rejectUnknownKeys()
	if errs := slices.Concat(pod.errs, namespace.errs); len(errs) > 0 {
		return Access{}, errs[:min(len(errs), maxErrors)]
	}
	out := Access{Rule: access.Merge(append(rules, strict)...), DryRunErrors: slices.Concat(pod.dryRunErrs, namespace.dryRunErrs)}
	if hasDryRun && len(out.DryRunErrors) == 0 {
		out.DryRun = access.Merge(append(dryRuns, strict)...)
	}
	return out, nil
}

// NamespaceAccess describes the access keys of a Namespace, whichever pods it has.
type NamespaceAccess struct {
	// Rules has the valid value of each allow and dry-run key.
	Rules map[string]access.Rule
	// Errors are the invalid keys and values.
	Errors Errors
	// Unknown are the unknown keys, sorted. They are in Errors too if the Namespace also has a valid key.
	Unknown []string
}

// ParseNamespaceAccess reads all access keys of a Namespace.
func ParseNamespaceAccess(annotations map[string]string) NamespaceAccess {
	r := &accessReader{annotations: annotations, onNamespace: true}
	out := NamespaceAccess{Rules: map[string]access.Rule{}}
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		if key != KeyStrict && r.isKnownKey(key) {
			if rule := r.readRule(key, &r.errs); rule != nil {
				out.Rules[key] = rule
			}
		}
	}
	r.readStrict()
	out.Unknown = r.rejectUnknownKeys()
	out.Errors = r.errs
	return out
}

// CutServiceKey returns the service or component that a Namespace's rule or dry run applies to. ok is false for every other key.
func CutServiceKey(key string) (service string, ok bool) {
	if service, ok = CutKey(key, KeyAllowPrefix); ok {
		return service, true
	}
	return CutKey(key, KeyDryRunPrefix)
}

// accessReader reads the access keys of one object, and collects their errors.
type accessReader struct {
	annotations map[string]string
	onNamespace bool
	// ports are the declared ports of a pod.
	ports            []uint16
	errs, dryRunErrs Errors
}

func (r *accessReader) newError(key, problem, fix string) *Error {
	const place = "on the namespace: "
	e := &Error{Key: key, Value: r.annotations[key], Problem: problem, Fix: fix}
	if r.onNamespace && len(e.Error())+len(place) < maxLine { // a longer key is for a service, and so implies the place
		e.Problem = place + problem
	}
	return e
}

// readRule returns nil if the key is absent or invalid.
func (r *accessReader) readRule(key string, errs *Errors) access.Rule {
	value, ok := r.annotations[key]
	if !ok {
		return nil
	}
	rule, err := access.Parse(value, access.Origin{Key: key, OnNamespace: r.onNamespace})
	if syntax, ok := errors.AsType[*access.SyntaxError](err); ok {
		problem := syntax.Problem
		if syntax.Text != "" {
			problem = quoteTruncated(syntax.Text, maxEntryText) + ": " + problem
		}
		*errs = append(*errs, r.newError(key, problem, syntax.Fix))
	}
	// A mistyped port would leave the intended port open. An entry with plaintext callers is exempt, because that is how
	// a strict pod opens a port that the mesh does not know, such as one for metrics. Request entries are meant to close paths.
	for _, e := range rule {
		isExempt := e.Port == access.OtherPorts || e.Callers.AllowsSomePlaintext() && len(e.Requests) == 0
		if !r.onNamespace && !isExempt && !slices.Contains(r.ports, e.Port) {
			*errs = append(*errs, r.newError(key, fmt.Sprintf("the pod does not declare port %d", e.Port), "correct the number, or add a containerPort"))
			return nil
		}
	}
	return rule
}

// readStrict returns the rule that the strict key stands for.
func (r *accessReader) readStrict() access.Rule {
	switch value, ok := r.annotations[KeyStrict]; {
	case !ok || lowerASCII(trimBlanks(value)) == "false":
	case lowerASCII(trimBlanks(value)) == "true":
		return access.Rule{{Port: access.OtherPorts, Callers: access.Callers{Mesh: true}, Origin: access.Origin{Key: KeyStrict, OnNamespace: r.onNamespace}}}
	default:
		r.errs = append(r.errs, r.newError(KeyStrict, `neither "true" nor "false"`, `write "true" to refuse plaintext`))
	}
	return nil
}

func (r *accessReader) isKnownKey(key string) bool {
	_, isForService := CutServiceKey(key)
	return key == KeyStrict || key == KeyAllow || key == KeyDryRun || r.onNamespace && isForService
}

// rejectUnknownKeys returns the unknown access keys. They are errors if the object also has a known one, because each
// may be a rule that its author believes to be in force. strict "false" does not count, because it restricts nothing.
func (r *accessReader) rejectUnknownKeys() (unknown []string) {
	hasKnown := false
	for key, value := range r.annotations {
		switch {
		case r.isKnownKey(key):
			hasKnown = hasKnown || key != KeyStrict || lowerASCII(trimBlanks(value)) != "false"
		case IsAccessKey(key):
			unknown = append(unknown, key)
		}
	}
	slices.Sort(unknown)
	for _, key := range unknown {
		if hasKnown {
			r.errs = append(r.errs, r.newError(key, "unknown key", SuggestAccessKey(key)))
		}
	}
	return unknown
}

// SuggestAccessKey returns the fix for an access key that is unknown on its object.
func SuggestAccessKey(unknown string) string {
	if IsForOneService(unknown) {
		return "move it to the namespace"
	}
	if meant := SuggestKey(unknown); meant != "" {
		return formatCorrection(unknown, meant)
	}
	return "remove it, or correct its spelling"
}
