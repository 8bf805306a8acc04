// Package text formats names, counts and untrusted strings for the messages of the troubleshooting tools.
package text

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// OneLine joins text into a single line. Some of Envoy's messages span several lines.
func OneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// SanitizeLine returns text as one line of printable characters. Errors can span lines, and the certificate of a caller
// in another mesh can contain anything.
func SanitizeLine(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, OneLine(text))
}

// Escape replaces the characters that a terminal would not print with Go's escape sequences.
func Escape(text string) string {
	var out strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			out.WriteRune(r)
		} else {
			out.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return out.String()
}

// ErrorText returns the error's message, or "" if err is nil.
func ErrorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// MaxNamed is the maximum number of services or nodes that a message lists by name.
const MaxNamed = 5

// JoinNames joins a non-empty list of names for a message. After MaxNamed names it only counts the rest.
func JoinNames(names []string) string {
	if rest := len(names) - MaxNamed; rest > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:MaxNamed], ", "), rest)
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return names[0]
}

// JoinParts joins the parts of a message that are not empty.
func JoinParts(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(parts), func(part string) bool { return part == "" }), separator)
}

// FormatCount returns a text such as "1 pod" or "2 pods".
func FormatCount(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}
