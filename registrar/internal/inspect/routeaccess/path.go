package routeaccess

import (
	"net/http"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
)

const wildcard = "*"

func splitPath(path string) []string {
	return strings.FieldsFunc(path, func(c rune) bool { return c == '/' })
}

func joinPath(segments []string) string { return "/" + strings.Join(segments, "/") }

// intersectPaths returns the shortest path that is below both, or false if there is none.
func intersectPaths(a, b []string) ([]string, bool) {
	if len(a) < len(b) {
		a, b = b, a
	}
	shared := slices.Clone(a)
	for i, segment := range b {
		if shared[i] == wildcard {
			shared[i] = segment
		} else if segment != wildcard && segment != shared[i] {
			return nil, false
		}
	}
	return shared, true
}

// FindEntry returns the first of the entries that covers all requests with the method and path of sought. Unlike
// access.Rule.Decide, it ignores other spellings, and is fast enough for every pair of two rules' entries.
func FindEntry(entries []access.RequestEntry, sought access.RequestEntry) (access.RequestEntry, bool) {
	segments := splitPath(sought.Path)
	for _, e := range entries {
		if e.Method != "" && e.Method != sought.Method && (e.Method != http.MethodGet || sought.Method != http.MethodHead) {
			continue
		}
		if shared, ok := intersectPaths(splitPath(e.Path), segments); ok && slices.Equal(shared, segments) {
			return e, true
		}
	}
	return access.RequestEntry{}, false
}
