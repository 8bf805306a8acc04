package projection

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
)

// selectorMark separates a port's cluster name from a selector, which is the query of a URL:
// payments.aether.internal:9090?pod=payments-1&version=v2. Envoy builds such names from the
// headers of a request.
const selectorMark = "?"

// podKey selects a pod by its name. No pod can have metadata with this key.
const podKey = "pod"

func hasSelector(name string) bool { return strings.Contains(name, selectorMark) }

// selector holds the values that a request requires of its pod. A nil selector matches every pod.
type selector url.Values

// parseSelector parses a selector that findSubset has already validated.
func parseSelector(text string) selector {
	if text == "" {
		return nil
	}
	values, _ := url.ParseQuery(text)
	return selector(values)
}

// match reports whether the pod has all values. A key with two values matches no pod.
func (s selector) match(r *record) bool {
	for key, values := range s {
		has, ok := r.metadata[key]
		if key == podKey {
			has, ok = r.pod, r.pod != ""
		}
		for _, v := range values {
			if !ok || has != v {
				return false
			}
		}
	}
	return true
}

// selectorTerms returns each "key=value" that selects the pod, sorted and spelled as Envoy spells it.
func selectorTerms(r *record) []string {
	terms := make([]string, 0, len(r.metadata)+1)
	for key, value := range r.metadata {
		if key != podKey {
			terms = append(terms, escapeTerm(key)+"="+escapeTerm(value))
		}
	}
	if r.pod != "" {
		terms = append(terms, podKey+"="+escapeTerm(r.pod))
	}
	slices.Sort(terms)
	return terms
}

// escapeTerm must agree with the function escape in Envoy's script, envoy/xds/resource/subset.lua.
func escapeTerm(text string) string {
	out := make([]byte, 0, len(text))
	for _, c := range []byte(text) {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '-' {
			out = append(out, c)
		} else {
			out = fmt.Appendf(out, "%%%02X", c)
		}
	}
	return string(out)
}

// findSubset implements lookupName for a subset of the pods behind another name. The result is always an alias.
// whole is the name without the selector.
func (x *serviceIndex) findSubset(name, whole, text string) lookupResult {
	f := x.lookupTarget(whole)
	if _, err := url.ParseQuery(text); err != nil || text == "" || f.match == foreign {
		return lookupResult{match: foreign}
	}
	f.match = notServed
	if f.def.port != 0 && f.def.protocol.Class() == port.ClassHTTP {
		f.match = alias
		f.def.name, f.def.selector = name, text
	}
	return f
}
