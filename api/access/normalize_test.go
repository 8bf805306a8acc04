package access_test

import (
	"cmp"
	"math/rand/v2"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
)

// This file models what servers do with a path. It shares no code with the package's patterns.

// listNormalizations returns the steps that a server, or a proxy in front of it, may take in any order and repeatedly.
func listNormalizations() []func(string) string {
	return []func(string) string{
		decodeEscapes, path.Clean, resolveDots, stripHost, stripFormat, strings.ToLower,
		func(p string) string { return strings.ToLower(strings.ToUpper(p)) },
		strings.NewReplacer("//", "/").Replace,
		strings.NewReplacer(`\`, "/").Replace,
		strings.NewReplacer("\t", "", "\r", "", "\n", "").Replace,
		cutAtAny("?#"), cutAtAny("\x00"), cutAtAny(";"),
		mapSegments(cutAtAny(";")),
		mapSegments(func(s string) string { return strings.TrimFunc(s, func(c rune) bool { return c <= ' ' }) }),
		mapSegments(func(s string) string { return strings.TrimRight(s, ". ") }),
	}
}

// listFirstNormalizations returns the steps that only apply to the bytes on the wire: removing the white space of
// Latin-1, and decoding JavaScript's escapes, such as %u0061.
func listFirstNormalizations() []func(string) string {
	return []func(string) string{
		func(p string) string { return strings.TrimSuffix(strings.TrimSuffix(p, "\xa0"), "\x85") },
		func(p string) string {
			return unicodeEscape.ReplaceAllStringFunc(p, func(escape string) string {
				code, _ := strconv.ParseUint(escape[2:], 16, 16)
				return string(rune(code))
			})
		},
	}
}

var (
	byteEscape    = regexp.MustCompile(`%[[:xdigit:]]{2}`)
	unicodeEscape = regexp.MustCompile(`%u[[:xdigit:]]{4}`)
)

// decodeEscapes keeps invalid escapes.
func decodeEscapes(p string) string {
	return byteEscape.ReplaceAllStringFunc(p, func(escape string) string {
		decoded, _ := url.PathUnescape(escape)
		return decoded
	})
}

// resolveDots keeps empty segments, unlike path.Clean.
func resolveDots(p string) string {
	var kept []string
	for _, segment := range strings.Split(p, "/")[1:] {
		switch segment {
		case ".":
		case "..":
			kept = kept[:max(len(kept)-1, 0)]
		default:
			kept = append(kept, segment)
		}
	}
	return "/" + strings.Join(kept, "/")
}

// stripHost reads "//host/path" as a URL parser does.
func stripHost(p string) string {
	if !strings.HasPrefix(p, "//") {
		return p
	}
	_, rest, _ := strings.Cut(strings.TrimLeft(p, "/"), "/")
	return "/" + rest
}

// stripFormat removes a suffix such as ".json" from a name.
func stripFormat(p string) string {
	directory, name := path.Split(p)
	if stem, _, _ := strings.Cut(name, "."); stem != "" {
		return directory + stem
	}
	return p
}

func cutAtAny(characters string) func(string) string {
	return func(s string) string {
		if i := strings.IndexAny(s, characters); i >= 0 {
			return s[:i]
		}
		return s
	}
}

func mapSegments(f func(string) string) func(string) string {
	return func(p string) string {
		segments := strings.Split(p, "/")
		for i := range segments {
			segments[i] = f(segments[i])
		}
		return strings.Join(segments, "/")
	}
}

// listMeanings returns the paths that combinations of normalizations turn a target into, the shortest combinations first.
func listMeanings(target string) []string {
	const limit = 2000
	sent, _, _ := strings.Cut(target, "?")
	meanings, seen := []string{sent}, map[string]bool{sent: true}
	apply := func(p string, steps []func(string) string) {
		for _, step := range steps {
			if next := step(p); !seen[next] {
				meanings, seen[next] = append(meanings, next), true
			}
		}
	}
	apply(sent, listFirstNormalizations())
	steps := listNormalizations()
	for i := 0; i < len(meanings) && len(meanings) < limit; i++ {
		apply(meanings[i], steps)
	}
	return meanings
}

// modelEntry is an entry of port 80 for a single caller. The plain entry has no segments and no method.
type modelEntry struct {
	method   string
	segments []string
	admits   bool
}

func (e modelEntry) covers(method string, segments []string) bool {
	coversMethod := e.method == "" || e.method == method || e.method == "GET" && method == "HEAD"
	return coversMethod && len(segments) >= len(e.segments) &&
		slices.EqualFunc(e.segments, segments[:len(e.segments)], func(want, got string) bool { return want == got || want == "*" && got != "" })
}

// rank is greater for a more specific entry.
func (e modelEntry) rank() string {
	rank := strconv.Itoa(len(e.segments))
	for _, segment := range e.segments {
		rank += strconv.FormatBool(segment != "*")
	}
	return rank + strconv.FormatBool(e.method != "")
}

func (e modelEntry) formatName() string {
	if e.method == "" && len(e.segments) == 0 {
		return "80"
	}
	return "80 " + e.method + " /" + strings.Join(e.segments, "/")
}

type modelRule []modelEntry

func generateModelRule(seed uint64) modelRule {
	random := rand.New(rand.NewPCG(seed, 0))
	rule := modelRule{{admits: seed%2 == 0}}
	for range 1 + random.IntN(5) {
		e := modelEntry{method: []string{"", "", "GET", "POST"}[random.IntN(4)], admits: random.IntN(2) == 0}
		for range random.IntN(4) {
			e.segments = append(e.segments, []string{"a", "b", "ski", "*"}[random.IntN(4)])
		}
		if !slices.ContainsFunc(rule, func(other modelEntry) bool { return other.formatName() == e.formatName() }) {
			rule = append(rule, e)
		}
	}
	return rule
}

func (r modelRule) String() string {
	var entries []string
	for _, e := range r {
		entries = append(entries, e.formatName()+"="+map[bool]string{true: "mesh", false: "none"}[e.admits])
	}
	return strings.Join(entries, "; ")
}

// admits takes the method and the path literally.
func (r modelRule) admits(method, p string) bool {
	segments := strings.Split(p, "/")[1:]
	covering := slices.DeleteFunc(slices.Clone(r), func(e modelEntry) bool { return !e.covers(method, segments) })
	return slices.MaxFunc(covering, func(a, b modelEntry) int { return cmp.Compare(a.rank(), b.rank()) }).admits
}

// expandTarget turns each byte above 127 into a piece of a path, so that small mutations reach meaningful targets.
func expandTarget(data []byte) string {
	pieces := []string{
		"/a", "/b", "/ski", "/x", "/a", "/b", "/ski", "/", "/", "a", "b", "A", "ski", "s", "k", "i", `\`, ".", "..", ";", ";x", ".json", "?", "#", "%",
		"%25", "25", "%61", "%42", "61", "%36", "%31", "%2f", "%5C", "2f", "%2e", "2e", "%3b", "%3f", "%23", "%20", "%09", "%00", "\t", "\xa0", "\xff",
		"%u0061", "%u002e", "/%c5%bfki", "/s%E2%84%AAi", "/sk%c4%b0", "/sk%c4%b1", "/\u017fki", "%40", "%7c", ",", "=", "%c3%bc",
	}
	target := "/"
	for i, c := range data {
		piece := string(c)
		if c > 127 {
			piece = pieces[int(c-128)%len(pieces)]
		}
		if i == 0 {
			piece = strings.TrimPrefix(piece, "/")
		}
		target += piece
	}
	return target
}

// checkMeanings fails the test if the rule admits a request of which the model forbids a meaning, or refuses a
// canonical request that the model admits. It reports whether the rule admits the request.
func checkMeanings(t *testing.T, seed uint64, method, target string) bool {
	t.Helper()
	model := generateModelRule(seed)
	rule, err := access.Parse(model.String(), access.Origin{})
	if err != nil {
		t.Fatal(err)
	}
	call := access.Call{Port: 80, Caller: access.Caller{ID: "spiffe://td/web"}, TrustDomain: "td", Method: method, Path: target}
	if rule.Decide(call).Result != access.Allowed {
		// A refusing "*" also matches several segments.
		if method == strings.ToUpper(method) && canonicalPath.MatchString(target) && !strings.Contains(model.String(), "*") && model.admits(method, target) {
			t.Errorf("%q refuses %s %q", model, method, target)
		}
		return false
	}
	for _, meaning := range listMeanings(target) {
		if !model.admits(method, meaning) || !model.admits(strings.ToUpper(method), meaning) {
			t.Errorf("%q admits %s %q, which a server can take for %q", model, method, target, meaning)
			break
		}
	}
	return true
}

var canonicalPath = regexp.MustCompile(`^(/[a-z]+)+$`)

func chooseMethod(n uint8) string { return []string{"GET", "HEAD", "POST", "post", "PUT"}[n%5] }

// If a request is admitted, no combination of normalizations turns it into a request that the rule forbids.
func TestNormalizations(t *testing.T) {
	t.Parallel()
	const rules, requestsPerRule = 100, 200
	random, admitted := rand.New(rand.NewPCG(1, 0)), 0
	for seed := range uint64(rules) {
		for i := range requestsPerRule {
			data := make([]byte, 1+random.IntN(5))
			for j := range data {
				data[j] = byte(128 + random.IntN([]int{9, 128}[random.IntN(2)])) // the first pieces are whole segments
			}
			if checkMeanings(t, seed, chooseMethod(uint8(i)), expandTarget(data)) {
				admitted++
			}
		}
	}
	if admitted < rules*requestsPerRule/5 {
		t.Errorf("only %d requests were admitted: the test is too weak", admitted)
	}
}

// FuzzNormalizations is like TestNormalizations.
func FuzzNormalizations(f *testing.F) {
	for seed, target := range []string{"a/b", "/x/a", "%2fx/a", "a/%2e%2e/b", "a;x/b.json", "%25%36%31", "\x80\x81\x82"} {
		f.Add(uint8(seed), uint8(seed), []byte(target))
	}
	f.Fuzz(func(t *testing.T, rule, method uint8, data []byte) {
		checkMeanings(t, uint64(rule), chooseMethod(method), expandTarget(data[:min(len(data), 24)]))
	})
}
