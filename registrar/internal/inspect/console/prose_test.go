package console

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// A message's quoted commands are code. Other backticks and markup stay text.
func TestProse(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]string{
		"run `ca status`, or (`top`)": "run <code>ca status</code>, or (<code>top</code>)",
		"`<b>` is <i>":                "<code>&lt;b&gt;</code> is &lt;i&gt;",
		"one ` stays":                 "one ` stays",
		"x=`id`&y stays":              "x=`id`&amp;y stays",
		"a`b`c stays":                 "a`b`c stays",
	} {
		s := newTestServer(reading.Reading{Node: "node1", Problems: []string{message}})
		if _, body := getPage(t, s, "/"); !strings.Contains(body, "</b> "+want+"</li>") {
			t.Errorf("%q is not shown as %q:\n%s", message, want, body)
		}
	}
}

// Splitting a message loses nothing but the backticks around its commands.
func FuzzSplitPhrases(f *testing.F) {
	f.Add("run `a b`, `` or `c")
	f.Fuzz(func(t *testing.T, message string) {
		var joined strings.Builder
		for _, p := range splitPhrases(message) {
			quote := map[bool]string{true: "`"}[p.IsCode]
			joined.WriteString(quote + strings.Join(p.Words(), " ") + quote)
		}
		if joined.String() != message {
			t.Errorf("got %q, want %q", joined.String(), message)
		}
	})
}
