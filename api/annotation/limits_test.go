package annotation

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
)

const someEnd = " until=2027-01-05T10:00:00Z"

// checkEntryErrors checks that there is one error for each of the parts, and that each fits on a line.
func checkEntryErrors(t *testing.T, value string, got Errors, parts []string) {
	t.Helper()
	if !slices.EqualFunc(got, parts, func(e *Error, part string) bool { return strings.Contains(e.Error(), part) && len(e.Error()) < maxLine }) {
		t.Errorf("%.80q: got the errors\n%v\nwant %q", value, got, parts)
	}
}

// The valid entries apply, and each invalid entry has an error that names it and its fix.
func TestParseRateLimits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value, want string
		errors      []string
	}{
		{"8080=500; 8080 each=50; 8080 ns/shop/sa/batch=5; 8080 each=20 dry-run", "8080=500; 8080 each=50; 8080 each=20 dry-run; 8080 ns/shop/sa/batch=5", nil},
		{" 90 EACH = 1 Dry-Run\n80 = 1000000, 80 spiffe://b.example/Web=2;", "80=1000000; 80 spiffe://b.example/Web=2; 90 each=1 dry-run", nil},
		{"8080=0; 9090=5", "9090=5", []string{`"8080=0": invalid rate; write 1-1000000`}},
		{"80=1000001; 80=-1; 80=1.5; 80=5/s", "", []string{"invalid rate", "invalid rate", "invalid rate", "invalid rate"}},
		{"80=1; 80=2; 80=3 dry-run", "80=1; 80=3 dry-run", []string{`"80=2": repeats an entry`}},
		{"5432=5; 15008=5; *=5; http=5", "", []string{"declares this port as tcp", "a port of the mesh", `"*": not a port`, "not a port"}},
		{"80 ns/shop/sa/*=5; 80 mesh=5; 80 web=5", "", []string{"not one caller", "not one caller", "not one caller"}},
		{"500; 80=; =5; 80=5 dryrun; 80 each=5 90=5", "", slices.Repeat([]string{"not an entry"}, 5)},
		{"8080=1,000; 9090=5", "9090=5", []string{`"8080=1,000": a comma splits the entry; write "8080=1000"`}},
		{"8080=2, dry-run", "", []string{`a comma splits the entry; write "8080=2 dry-run"`}},
		{"80=2; dry-run; 90=2\n  DRY-RUN", "", []string{`write "80=2 dry-run"`, `write "90=2 DRY-RUN"`}},
		{"80=1,5; 90=5, typo, 70=1", "70=1", []string{"remove the comma, or the text after it", "a comma splits"}},
		{"8080=500; typo", "8080=500", []string{`"typo": not an entry`}},
		{"80=5; 90 ns/a/sa/laundry=1", "80=5; 90 ns/a/sa/laundry=1", nil},
		{"80=\n90=5", "90=5", []string{`"80=": not an entry`}},
		{" # 80=1, 90=1; 70=1\n60=1 # was 60=2, 50=1", "60=1", nil},
		{"# 80=1", "", nil},
		{"// 80=1, 90=1\n70=1", "70=1", []string{`starts with "/"; remove that, and put comments outside the value`}},
		{" ;\n", "", []string{"empty value; remove the key"}},
	} {
		got, errs := ParseRateLimits(c.value, access.Origin{Key: KeyRateLimitPrefix + strings.Repeat("s", 63)}, []uint16{5432})
		if got.String() != c.want {
			t.Errorf("%q: got %q, want %q", c.value, got, c.want)
		}
		checkEntryErrors(t, c.value, errs, c.errors)
	}
	var many strings.Builder
	for i := range 10_000 {
		fmt.Fprint(&many, i+1, "=1;")
	}
	got, errs := ParseRateLimits(many.String(), access.Origin{Key: KeyRateLimit}, nil)
	if checkEntryErrors(t, many.String(), errs, []string{"only the first 64 entries apply"}); len(got) != MaxLimitEntries {
		t.Errorf("%d entries apply", len(got))
	}
}

// The namespace's key decides each port that it limits. It selects pods like an access rule's key, and its dry run displaces no limit.
func TestResolveRateLimits(t *testing.T) {
	t.Parallel()
	const own = "80=1; 80 each=2 dry-run; 90=3"
	for _, c := range []struct{ service, value, want string }{
		{"other", "80=9", own},
		{"web", "80 each=9", "80 each=9; 90=3"},
		{"alias", "90=9", "80=1; 80 each=2 dry-run; 90=9"},
		{"web", "80=9 dry-run", "80=1; 80=9 dry-run; 90=3"},
		{"web", "80=0", own},
	} {
		key := KeyRateLimitPrefix + c.service
		s := AccessSource{Pod: map[string]string{KeyRateLimit: own}, Namespace: map[string]string{key: c.value}, Names: []string{"web"}, Aliases: []string{"alias"}}
		if got, _ := ResolveRateLimits(s, nil); got.String() != c.want || s.Selects(key) != (c.service != "other") {
			t.Errorf("%s=%s: got %q, want %q", key, c.value, got, c.want)
		}
	}
}

// An invalid edit leaves a running pod's enforced entries in force. A valid edit or a removal does not.
func TestKeepLastLimits(t *testing.T) {
	t.Parallel()
	const first = "80=1; 80 each=2; 80=9 dry-run; 90=3"
	const namespaceKey = KeyRateLimitPrefix + "web"
	resolve := func(key, value string, last RateLimits, tcpPorts ...uint16) RateLimits {
		s := AccessSource{Pod: map[string]string{key: value}, Names: []string{"web"}, LastLimits: last}
		if key == namespaceKey {
			s.Namespace = s.Pod
		}
		limits, _ := ResolveRateLimits(s, tcpPorts)
		return limits
	}
	for _, key := range []string{KeyRateLimit, namespaceKey} {
		last := resolve(key, first, nil)
		for value, want := range map[string]string{
			"80=1,000; 80 each=2; 90=4": "80=1; 80 each=2; 90=4",
			"80=5; 80 each=x":           "80=5; 80 each=2",
			"90=3, dry-run":             "90=3",
			"80=1 90=3":                 "80=1; 80 each=2; 90=3",
			"8O=1; 90=4":                "80=1; 80 each=2; 90=4",
			"":                          "80=1; 80 each=2; 90=3",
			"70=x":                      "",
			"90=4":                      "90=4",
			"# 80=1, 90=3":              "",
		} {
			got := resolve(key, value, last)
			if again := resolve(key, value, got); got.String() != want || !slices.Equal(again, got) {
				t.Errorf("%s=%q: got %q and then %q, want %q", key, value, got, again, want)
			}
		}
		if got := resolve(key, "90=3", last, 90); len(got) > 0 {
			t.Errorf("%s: a port that became tcp keeps %q", key, got)
		}
	}
	if got := resolve(KeyRateLimit, "80=x", resolve(namespaceKey, first, nil)); len(got) > 0 {
		t.Errorf("the pod keeps %q from a key that was removed", got)
	}
	both := AccessSource{Pod: map[string]string{KeyRateLimit: "80=100"}, Namespace: map[string]string{namespaceKey: "80=x"}, Names: []string{"web"}}
	both.LastLimits = resolve(namespaceKey, "80=1", nil)
	if got, _ := ResolveRateLimits(both, nil); got.String() != "80=1" {
		t.Errorf("got %q, want the namespace's last limit instead of the pod's", got)
	}
}

// A caller's own entry replaces each, and a dry run keeps the enforced entries that it does not replace.
func TestRateLimitsForCaller(t *testing.T) {
	t.Parallel()
	limits, _ := ParseRateLimits("80=500; 80 each=50; 80 ns/a/sa/batch=5; 80 each=20 dry-run; 90=1", access.Origin{}, nil)
	for _, c := range []struct {
		entries  RateLimits
		id, want string
	}{
		{limits.Enforced(80), "spiffe://td/ns/a/sa/web", "80 each=50; 80=500"},
		{limits.Enforced(80), "spiffe://td/ns/a/sa/batch", "80 ns/a/sa/batch=5; 80=500"},
		{limits.Enforced(80), "spiffe://peer/ns/a/sa/batch", "80 each=50; 80=500"},
		{limits.Enforced(90), "spiffe://td/each", "90=1"},
		{limits.Tried(80), "spiffe://td/ns/a/sa/web", "80 each=20 dry-run; 80=500"},
		{limits.Tried(90), "spiffe://td/ns/a/sa/web", ""},
	} {
		if got := c.entries.ForCaller(c.id, "td").String(); got != c.want {
			t.Errorf("%s for %s: got %q, want %q", c.entries, c.id, got, c.want)
		}
	}
}

// A fault needs callers, an effect and an end. An expired fault is valid.
func TestParseFaults(t *testing.T) {
	t.Parallel()
	const valid = "80 from=mesh abort=503"
	for _, c := range []struct {
		value, want string
		errors      []string
	}{
		{
			"90 until=2020-01-01T02:00:00.5+02:00 DELAY=1500ms from=ns/a/sa/*; 80 from=mesh abort=400 percent=1" + someEnd,
			"80 from=mesh abort=400 percent=1" + someEnd + "; 90 from=ns/a/sa/* delay=1.5s percent=100 until=2020-01-01T00:00:00Z", nil,
		},
		{valid + someEnd + ";" + valid + someEnd, valid + " percent=100" + someEnd, []string{"repeats a port"}},
		{valid, "", []string{"no until=; use `kubectl portolan fault`"}},
		{"80 abort=503" + someEnd + "; 80 from=mesh" + someEnd, "", []string{"no callers", "no effect"}},
		{"80 abort=399; 80 abort=600; 80 percent=0; 80 percent=20%", "", []string{"400 to 599", "400 to 599", "1 to 100", "1 to 100"}},
		{"80 delay=5m1s; 80 delay=2; 80 from=web; 80 for=5m", "", []string{"1ms to 5m", "1ms to 5m", `or "mesh"`, "use only from"}},
		{"80 until=10:00; 80 until=9999-01-01T00:00:00Z; " + valid + " abort=500", "", []string{"write a time like", "write a time like", "repeats a setting"}},
		{"from=mesh; 5432 from=mesh abort=503" + someEnd, "", []string{"not a port", "as tcp"}},
		{"80 from = MESH delay=2S until=2027-01-05t10:00:00z;", "80 from=mesh delay=2s percent=100" + someEnd, nil},
		{valid + someEnd + ", percent=1", "", []string{"a comma splits the entry"}},
		{valid + someEnd + "\n  percent=1", "", []string{"the entry is split"}},
		{"", "", []string{"empty value"}},
	} {
		got, errs := ParseFaults(map[string]string{KeyFault: c.value}, []uint16{5432})
		if got.String() != c.want {
			t.Errorf("%q: got %q, want %q", c.value, got, c.want)
		}
		checkEntryErrors(t, c.value, errs, c.errors)
	}
}

// Whatever the value is, its errors fit on a line, and its valid entries can be stored, written and read again.
func FuzzParseLimits(f *testing.F) {
	f.Add("8080=500; 8080 each=50; 8080 ns/shop/sa/batch=5; 8080 each=20 dry-run")
	f.Add("8080 from=ns/shop/sa/web delay=2s abort=503 percent=20" + someEnd)
	f.Fuzz(func(t *testing.T, value string) {
		origin := access.Origin{Key: KeyRateLimitPrefix + strings.Repeat("s", 63)}
		limits, limitErrs := ParseRateLimits(value, origin, []uint16{5432})
		faults, faultErrs := ParseFaults(map[string]string{KeyFault: value}, []uint16{5432})
		for _, err := range slices.Concat(limitErrs, faultErrs) {
			if text := err.Error(); len(text) >= maxLine || strings.Contains(text, "\n") {
				t.Errorf("the error is not one short line: %s", text)
			}
		}
		isComment := strings.Contains(value, "#") && len(findPieces(removeComments(value))) == 0
		if !isComment && (len(limits)+len(limitErrs) == 0 || len(faults)+len(faultErrs) == 0) {
			t.Error("the value is ignored silently")
		}
		if again, _ := ParseRateLimits(limits.String(), origin, nil); !slices.Equal(again, limits) {
			t.Errorf("%q becomes %q", limits, again)
		}
		var stored Faults
		if data, err := json.Marshal(faults); err != nil || json.Unmarshal(data, &stored) != nil {
			t.Fatalf("cannot store %q: %v", faults, err)
		}
		if again, _ := ParseFaults(map[string]string{KeyFault: stored.String()}, nil); !slices.Equal(again, faults) {
			t.Errorf("%q becomes %q", faults, again)
		}
	})
}
