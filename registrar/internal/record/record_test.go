package record_test

import (
	"regexp"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const traceIDs = "0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331"

func TestCleanText(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"/bücher 1":     "/bücher 1",
		"\x1b[2J\n":     "%1B[2J%0A",
		"\xff\u009b":    "%FF%C2%9B",
		"a\u202e":       "a%E2%80%AE",
		"0123456789ab":  "0123456789ab",
		"0123456789abc": "012345678...",
		"01234567ü9abc": "01234567...",
	} {
		if got := record.CleanText(text, 12); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
	if got := record.CleanPath("/login?token=secret"); got != "/login" {
		t.Errorf("got %q", got)
	}
}

// Any text becomes short and printable, and cleaning it again changes nothing.
func FuzzCleanText(f *testing.F) {
	f.Add("/a\x1b\xff\u202e" + strings.Repeat("ü", 20))
	f.Fuzz(func(t *testing.T, text string) {
		got := record.CleanText(text, record.MaxMethod)
		if len(got) > record.MaxMethod || !utf8.ValidString(got) || strings.ContainsFunc(got, func(c rune) bool { return !unicode.IsPrint(c) }) ||
			record.CleanText(got, record.MaxMethod) != got {
			t.Errorf("%q becomes %q", text, got)
		}
	})
}

func TestParseTraceparent(t *testing.T) {
	t.Parallel()
	if got, ok := record.ParseTraceparent("00-" + traceIDs + "-03"); !ok || got.TraceID[0] != 0x0a || got.ParentID[7] != 0x31 || !got.IsSampled() {
		t.Errorf("got %+v, %t", got, ok)
	}
	if got, want := record.CleanTraceparent("01-"+traceIDs+"-00-more"), "01-"+traceIDs+"-00"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, header := range []string{
		"", "ff-" + traceIDs + "-01", "00-" + traceIDs + "-01-more", "01-" + traceIDs + "-011", "00-" + strings.ToUpper(traceIDs) + "-01",
		"00-" + strings.Repeat("0", 32) + traceIDs[32:] + "-01", "00-" + traceIDs[:33] + strings.Repeat("0", 16) + "-01",
	} {
		if got := record.CleanTraceparent(header); got != "" {
			t.Errorf("%q is accepted as %q", header, got)
		}
	}
}

// Envoy's pattern selects a valid header exactly if it is sampled.
func FuzzParseTraceparent(f *testing.F) {
	f.Add("00-" + traceIDs + "-01")
	f.Add("01-" + traceIDs + "-0a-x")
	sampled := regexp.MustCompile("^(?s:" + record.SampledPattern + ")$")
	f.Fuzz(func(t *testing.T, header string) {
		trace, ok := record.ParseTraceparent(header)
		if again, _ := record.ParseTraceparent(record.CleanTraceparent(header)); ok && (again != trace || sampled.MatchString(header) != trace.IsSampled()) {
			t.Errorf("%q is read as %+v, and then as %+v", header, trace, again)
		}
	})
}

func TestNodeSelectionIncludes(t *testing.T) {
	t.Parallel()
	calls := map[string]record.Record{
		"ok":        {Request: &record.Request{Status: 404, Traceparent: "00-" + traceIDs + "-00"}},
		"failed":    {Failure: outcome.ServerError},
		"refused":   {Reason: outcome.ReasonNotAllowed},
		"traced":    {Request: &record.Request{Status: 200, Traceparent: "00-" + traceIDs + "-01"}},
		"connected": {},
	}
	for s, want := range map[record.NodeSelection]string{{}: "", {Failed: true}: "failed refused", {Traced: true}: "traced", {All: true}: "ok failed refused traced connected"} {
		for name, call := range calls {
			if got := s.Includes(call); got != strings.Contains(want, name) {
				t.Errorf("%+v includes %s: %t", s, name, got)
			}
		}
	}
}
