package annotation

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// checkRefused checks the first error for annotations that must be refused.
func checkRefused(t *testing.T, in map[string]string, got Config, err error, want string) {
	t.Helper()
	var e *Error
	if !errors.As(err, &e) {
		t.Fatalf("accepted: %+v", got)
	}
	if value, ok := in[e.Key]; !ok || e.Value != value {
		t.Errorf("the error is about %s=%q", e.Key, e.Value)
	}
	if line, _, _ := strings.Cut(err.Error(), "\n"); line != want {
		t.Errorf("got  %s\nwant %s", line, want)
	}
	if len(want) >= 200 {
		t.Errorf("the line has %d bytes", len(want))
	}
	if len(got.Ports) != 0 || got.Weight != 0 || got.Service != "" {
		t.Errorf("values beside the error: %+v", got)
	}
}

// Invalid UTF-8, which the YAML test file cannot contain, is refused.
func TestParseRefusesBytes(t *testing.T) {
	t.Parallel()
	in := map[string]string{KeyMetadataPrefix + "a": "\xff"}
	got, err := Parse(in)
	checkRefused(t, in, got, err, `metadata.endpoint.aether.io/a="\xff": value is not UTF-8; write it as text`)
}

// Too many entries are refused, because the records that carry them have limits.
func TestParseCounts(t *testing.T) {
	t.Parallel()
	list := func(n int, format string) string {
		elements := make([]string, n)
		for i := range elements {
			elements[i] = fmt.Sprintf(format, i+1)
		}
		return strings.Join(elements, ",")
	}
	metadata := map[string]string{}
	for i := range MaxMetadata + 1 {
		metadata[fmt.Sprintf("%sk%d", KeyMetadataPrefix, i)] = "v"
	}
	for name, tt := range map[string]struct {
		in   map[string]string
		want string
	}{
		"upstreams": {map[string]string{KeyUpstreams: list(MaxUpstreams+1, "s%d")}, "257 entries, more than 256; remove some"},
		"ports":     {map[string]string{KeyExcludePorts: list(MaxExclusions+1, "%d")}, "65 entries, more than 64; remove some"},
		"ranges":    {map[string]string{KeyExcludeRanges: list(MaxExclusions+1, "10.%d.0.0/16")}, "65 entries, more than 64; remove some"},
		"metadata":  {metadata, "more than 32 subset keys; remove some"},
	} {
		if _, err := Parse(tt.in); err == nil || !strings.HasSuffix(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %s", name, err, tt.want)
		}
	}
}

// All bad values are reported, up to a bound, in a fixed order that does not depend on the
// order of the map.
func TestParseReportsAll(t *testing.T) {
	t.Parallel()
	in := map[string]string{
		KeyRedirectAll: "true", KeyWeight: "w", KeyPorts: "a,b,a,9090=h9", KeyPort: "p", KeyManaged: "m",
		KeyMetadataPrefix + "B": "", KeyMetadataPrefix + "A": "", KeyService: "s!", KeyExcludeRanges: "r", KeyUpstreams: "u!",
	}
	for range 20 {
		_, err := Parse(in)
		var got []string
		for line := range strings.SplitSeq(err.Error(), "\n") {
			got = append(got, line[:strings.Index(line, ";")])
		}
		want := []string{
			`aether.io/managed="m": neither "true" nor "false"`,
			`endpoint.aether.io/port="p": "p": only the digits 0-9 are allowed`,
			`endpoint.aether.io/ports="a,b,a,9090=h9": "a": only the digits 0-9 are allowed`,
			`endpoint.aether.io/ports="a,b,a,9090=h9": "b": only the digits 0-9 are allowed`,
			`endpoint.aether.io/ports="a,b,a,9090=h9": port 9090: unknown protocol "h9"`,
			`endpoint.aether.io/service="s!": not a DNS label`,
			`endpoint.aether.io/weight="w": not an integer in 1-65535`,
			`metadata.endpoint.aether.io/A="": the key is not a DNS label`,
			`metadata.endpoint.aether.io/B="": the key is not a DNS label`,
			`config.aether.io/upstreams="u!": "u!" is not a service name`,
			`capture.aether.io/exclude-outbound-ip-ranges="r": "r" is not a CIDR`,
			`capture.aether.io/redirect-all="true": not supported by this version`,
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("-want +got:\n%s", diff)
		}
	}
	many := strings.Repeat("x,y,z1,z2,z3,z4,z5,z6,z7,z8,", 30) + strings.Repeat("q", 1000)
	for i := range 300 {
		many += fmt.Sprintf(",bad%d", i)
	}
	_, err := Parse(map[string]string{KeyPorts: many})
	var list Errors
	if !errors.As(err, &list) || len(list) != maxErrors {
		t.Errorf("300 bad entries give %d errors", len(list))
	}
}

// Untrusted text is truncated at a character boundary, and cannot put a line break, a control character or a
// bidirectional override into a message.
func TestErrorText(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ value, want string }{
		{"plain", `"plain"`},
		{`a"b\c`, `"a\"b\\c"`},
		{"a\nb\r\x00\u202e", `"a\nb\r\x00\u202e"`},
		{strings.Repeat("ä", 18), `"` + strings.Repeat("ä", 18) + `"`},
		{strings.Repeat("ä", 19), `"` + strings.Repeat("ä", 16) + `..."`},
		{strings.Repeat("\xff", 9), `"` + strings.Repeat(`\xff`, 9) + `"`},
		{strings.Repeat("\xff", 10), `"` + strings.Repeat(`\xff`, 8) + `..."`},
		{strings.Repeat("x", 1_000_000), `"` + strings.Repeat("x", 33) + `..."`},
	} {
		if got := quoteTruncated(tt.value, maxValueText); got != tt.want {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
	e := &Error{Key: KeyMetadataPrefix + strings.Repeat("k", 300) + "\n", Value: strings.Repeat("v", 300), Problem: "p", Fix: "r"}
	if s := e.Error(); len(s) >= 200 || strings.Contains(s, "\n") || !strings.HasPrefix(s, `"`+KeyMetadataPrefix) {
		t.Errorf("%d bytes: %s", len(s), s)
	}
}
