// Package checktext lets tests match the whole output of `check`, with one line for each finding, and compare its JSON across releases.
package checktext

import (
	"regexp"
	"slices"
	"strings"
)

// AddVerbose adds --verbose to the arguments of `check`, and leaves other commands alone. Releases up to v0.4.0 lack that flag.
func AddVerbose(args []string) []string {
	if !slices.Contains(args, "check") {
		return args
	}
	return append(slices.Clone(args), "--verbose")
}

var continuation = regexp.MustCompile(`\n {4,}(detail|fix): `)

// Unfold appends each finding's detail and fix to the line of its cause, after a colon.
func Unfold(out string) string { return continuation.ReplaceAllString(out, ": ") }

// MaskMessages prepares decoded results for a comparison with the JSON of v0.4.0. It keeps the number of messages but not their
// wording, and removes the newer field "findings".
func MaskMessages(results []map[string]any) []map[string]any {
	for _, r := range results {
		delete(r, "findings")
		if found, ok := r["found"].(string); ok {
			r["found"] = strings.HasPrefix(found, "with a warning: ")
		}
		for _, field := range []string{"problems", "warnings"} {
			messages, _ := r[field].([]any)
			for i, m := range messages {
				_, messages[i] = m.(string)
			}
		}
	}
	return results
}
