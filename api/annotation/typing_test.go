package annotation

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
)

// validLists has valid values of each key that lexList reads. Their entries are separated by "; ".
var validLists = map[string][]string{
	KeyRateLimit:     {"8080=1000", "8080=2 dry-run", "80=1000000; 80 each=2500; 80 ns/shop/sa/batch=5 dry-run", "80 spiffe://b.example/Web=12500; 90=10"},
	KeyFault:         {"8080 from=mesh delay=1500ms" + someEnd + " percent=20", "80 from=ns/a/sa/* abort=503" + someEnd + " delay=1.5s; 90 from=mesh delay=2s" + someEnd},
	KeyLoadBalancing: {"least-request", "header:x-user", "80=cookie:Route:8h; 90=header::path; round-robin", "*=cookie:JSESSIONID; 90=least-request"},
	KeySlowStart:     {"30s", "1.5m", "80=1.5m; 90=off", "1500ms", "*=1m30s; 80=2500ms"},
	KeyEjectAfter:    {"5", "1000", "80=1000; 90=off", "*=3; 80=1000"},
	KeyFailover:      {"mesh-a", "mesh-a/payments; 5432=off", "80=mesh-a; 5432=mesh-c"},
}

// readList returns the sorted entries that apply, in a form that does not depend on their spelling.
func readList(key, value string) (entries []string, invalid Errors) {
	switch key {
	case KeyRateLimit:
		limits, errs := ParseRateLimits(value, access.Origin{Key: key}, nil)
		return formatEntries(slices.All(limits), false), errs
	case KeyFault:
		faults, errs := ParseFaults(map[string]string{key: value}, nil)
		return formatEntries(slices.All(faults), false), errs
	case KeyFailover:
		byPort, errs := ParseFailover(value, func(uint16) bool { return true })
		return formatEntries(maps.All(byPort), true), errs
	}
	byPort, errs := ParseBalancing(map[string]string{key: value})
	return formatEntries(maps.All(byPort), true), errs
}

func formatEntries[K, V any](all func(func(K, V) bool), withKey bool) (entries []string) {
	for key, value := range all {
		if withKey {
			entries = append(entries, fmt.Sprint(key, "=", value))
		} else {
			entries = append(entries, fmt.Sprint(value))
		}
	}
	slices.Sort(entries)
	return entries
}

// habit is a way to type a value. It replaces a match of the pattern with one of the replacements, in which "upper" stands
// for the match in uppercase.
type habit struct {
	pattern      *regexp.Regexp
	replacements []string
	// cause matches the message for a habit that makes the value invalid.
	cause *regexp.Regexp
}

func newHabit(pattern, cause string, replacements ...string) habit {
	return habit{regexp.MustCompile(pattern), replacements, regexp.MustCompile(cause)}
}

func (h habit) apply(r *rand.Rand, value string) string {
	matches := h.pattern.FindAllStringSubmatchIndex(value, -1)
	if len(matches) == 0 {
		return value
	}
	match := matches[r.IntN(len(matches))]
	text := string(h.pattern.ExpandString(nil, h.replacements[r.IntN(len(h.replacements))], value, match))
	if text == "upper" {
		text = strings.ToUpper(value[match[0]:match[1]])
	}
	return value[:match[0]] + text + value[match[1]:]
}

// harmlessHabits keep a value valid. Comments come last, so that no other habit edits them.
var harmlessHabits = []habit{
	newHabit(`each|dry-run|from|mesh(-.)?|delay|percent|\dm?s\b|8h|header|cookie|x-user|least|off|payments|ns/shop/sa/batch`, "", "upper"),
	newHabit(`T10:00:00Z`, "", "t10:00:00z"),
	newHabit(` `, "", "  ", "\t"),
	newHabit(`=`, "", " = ", "= ", " ="),
	newHabit(`(?i)(header|cookie):`, "", "$1: ", "$1 : "),
	newHabit(`;\s`, "", ";", ",", ", ", " , ", "\n", "\r\n", ";\n", ",\n  ", "\n\n", ";;"),
	newHabit(`$`, "", ";", ",", "\n", " ", ";\n"),
	newHabit(`^`, "", " ", "\n", "\t"),
	newHabit(`\n|$`, "", " # it's 70=1, 71=2\n", "\n# 70=1, 71=2; 72=3\n", "\n  #off, 5\n"),
	newHabit(`^`, "", "# 70=1, 71=2\n", "#\n"),
}

// mistakes make a value invalid.
var mistakes = []habit{
	newHabit(`(=|^)(\d{1,3})(\d{3})(ms|;|$)`, "comma splits", "$1$2,$3$4"),
	newHabit(`=1000000`, "comma splits", "=1,000,000"),
	newHabit(`(=|^)(\d)(000)(;|$)`, "in digits only|1-1000 failures|quotes", "$1$2.$3$4", "$1$2 $3$4", "$1${2}_$3$4", "$1$2'$3$4", "$1${2}k$4"),
	newHabit(`(\d)\.(\d)`, "comma splits", "$1,$2"),
	newHabit(`(=|^)(\d+)(;|$)`, "in digits only|failures|whole number|use only", "$1$2/s$3", "$1$2 rps$3", "$1$2%$3", "$1${2}x$3"),
	newHabit(`(\d)s(;| |$)`, "1s to 1h|1ms to 5m", "${1}sec$2", "$1 seconds$2"),
	newHabit(` (dry-run|percent=|delay=|abort=)`, "split", ", $1", ",$1", "; $1", "\n$1", ",\n  $1"),
	newHabit(`dry-run`, "dry-run", "dryrun", "dry run", "dry_run", "--dry-run", "dry-run=true"),
	newHabit(`:8h`, "comma splits", ",8h", ", 8h"),
	newHabit(`x-user|JSESSIONID|mesh(-.)?|each|dry-run|off|\d+$|^.*$`, "quotes", "'$0'", `"$0"`, "`$0`"),
	newHabit(`x-user|JSESSIONID|mesh(-.)?|^.*$`, "not ASCII", "\u201c$0\u201d", "\u2018$0\u2019"),
	newHabit(`-`, "not ASCII", "\u2013", "\u2011"),
	newHabit(` `, "not ASCII", "\u00a0", "\u3000"),
	newHabit(`=`, "not ASCII", "\uff1d"),
	newHabit(`:`, "not ASCII", "\uff1a"),
	newHabit(`;`, "not ASCII", "\uff1b", "\uff0c"),
	newHabit(`0`, "not ASCII", "\uff10", "0\u200b"),
	newHabit(`^`, "not ASCII", "\ufeff", "\uff03 70=1, 71=2\n"),
	newHabit(`^.*$`, "starts with", "[$0]", "{$0}", "- $0", "// 70=1, 71=2\n$0"),
	newHabit(`; `, "not an entry|and commas|repeats a setting|use only|invalid", " "),
}

// A variant of a valid value has the same meaning, or an error that names the cause. No entry ever has another meaning.
func TestTypedValues(t *testing.T) {
	t.Parallel()
	for key, values := range validLists {
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(1, 2))
			for range 5000 {
				value := values[r.IntN(len(values))]
				want, invalid := readList(key, value)
				if len(invalid) > 0 {
					t.Fatal(invalid)
				}
				mistake := mistakes[r.IntN(len(mistakes))]
				variant := mistake.apply(r, value)
				hasMistake := variant != value
				for _, h := range harmlessHabits {
					if r.IntN(3) == 0 {
						variant = h.apply(r, variant)
					}
				}
				got, invalid := readList(key, variant)
				switch {
				case slices.ContainsFunc(got, func(entry string) bool { return !slices.Contains(want, entry) }):
					t.Fatalf("%q means %q, but %q means %q", value, want, variant, got)
				case !hasMistake && (len(invalid) > 0 || !slices.Equal(got, want)):
					t.Fatalf("%q: got %q and the errors %q, want %q", variant, got, invalid.Error(), want)
				case hasMistake && !slices.ContainsFunc(invalid, func(e *Error) bool { return mistake.cause.MatchString(e.Problem + "; " + e.Fix) }):
					t.Fatalf("%q: got the errors %q, want %q", variant, invalid.Error(), mistake.cause)
				}
			}
		})
	}
}

// A comma in an entry's port makes the whole entry invalid. A comma between two entries does not.
func TestCommaInPort(t *testing.T) {
	t.Parallel()
	const fault = " from=mesh abort=503" + someEnd
	for _, tt := range []struct{ key, value, same, fix string }{
		{KeyRateLimit, "9,100=5", "", `write "9100=5"`},
		{KeyRateLimit, "80=1; 9,100 each=5", "80=1", `write "9100 each=5"`},
		{KeyRateLimit, "80=1,9,100=5; 90=1", "90=1", "remove the comma"},
		{KeyRateLimit, "80, 8080=5", "", "remove the comma"},
		{KeyRateLimit, "80=1,500, 9090=5", "9090=5", `write "80=1500"`},
		{KeyRateLimit, "80=5,100=5", "80=5; 100=5", ""},
		{KeyFault, "9,100" + fault, "", `write "9100 from=mesh`},
		{KeyLoadBalancing, "9,100=least-request", "", `write "9100=least-request"`},
		{KeySlowStart, "10,250=30s", "", `write "10250=30s"`},
		{KeyEjectAfter, "9,100=5", "", `write "9100=5"`},
		{KeyEjectAfter, "9, 100=5", "9; 100=5", ""},
		{KeyEjectAfter, "5,8080=3", "5; 8080=3", ""},
		{KeyFailover, "9,100=mesh-a", "", `write "9100=mesh-a"`},
	} {
		got, invalid := readList(tt.key, tt.value)
		want, _ := readList(tt.key, tt.same)
		if !slices.Equal(got, want) || (len(invalid) == 0) != (tt.fix == "") || !strings.Contains(invalid.Error(), tt.fix) {
			t.Errorf("%s=%q: got %q and the errors %q, want %q and %q", tt.key, tt.value, got, invalid.Error(), want, tt.fix)
		}
	}
}

// In every list, a comment changes nothing, messages fit on a line, and a valid value can be written with other separators.
func FuzzLexList(f *testing.F) {
	for _, values := range validLists {
		f.Add(values[len(values)-1])
	}
	for _, seed := range []string{"80=1,000", "80\n=\n5,3 # a\n", "'a';\xff,#\n:\n", "[80=1, 90=2]", strings.Repeat("\x00,", 100), strings.Repeat("1=1\x00;dry;", 9)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		const comment = "# 70=1, 71=2\n"
		for key := range validLists {
			want, invalid := readList(key, value)
			for _, err := range invalid {
				if text := err.Error(); len(text) >= maxLine || strings.Contains(text, "\n") {
					t.Errorf("the error is not one short line: %q", text)
				}
			}
			variants := []string{comment + value, value + "\n" + comment}
			if len(invalid) == 0 {
				variants = append(variants, strings.ReplaceAll(value, ",", ";"), value+"\n;")
			}
			for _, variant := range variants {
				if got, _ := readList(key, variant); len(variant) <= MaxMetadataValue && !slices.Equal(got, want) {
					t.Errorf("%s: %q means %q, but %q means %q", key, value, want, variant, got)
				}
			}
		}
	})
}
