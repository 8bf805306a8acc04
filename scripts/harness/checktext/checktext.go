// Package checktext lets tests match the whole output of `check`, with one line for each finding.
package checktext

import (
	"regexp"
	"slices"
)

// AddVerbose adds --verbose to the arguments of `check`, and leaves other commands alone.
func AddVerbose(args []string) []string {
	if !slices.Contains(args, "check") {
		return args
	}
	return append(slices.Clone(args), "--verbose")
}

var continuation = regexp.MustCompile(`\n {4,}(detail|fix): `)

// Unfold appends each finding's detail and fix to the line of its cause, after a colon.
func Unfold(out string) string { return continuation.ReplaceAllString(out, ": ") }
