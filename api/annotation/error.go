package annotation

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// Length limits for the parts of a message, in bytes. They keep each message shorter than maxLine.
const (
	maxKeyText   = 60
	maxValueText = 36
	maxEntryText = 20 // one element of a list
)

// maxLine is the exclusive upper limit of a message's length, in bytes.
const maxLine = 200

// maxErrors is how many bad values are reported; later ones are left out.
const maxErrors = 16

// Error is one bad value. Users read it in `kubectl describe pod`.
type Error struct {
	// Key is the annotation's key.
	Key string
	// Value is the complete value of the annotation.
	Value string
	// Problem is what is wrong with it.
	Problem string
	// Fix is what to write instead.
	Fix string
}

// Error returns the key, the value, the problem and the fix on one line of less than 200 bytes. A long key or
// value is truncated.
func (e *Error) Error() string { return e.FormatSetting() + ": " + e.Problem + "; " + e.Fix }

// FormatSetting returns the key and the value as Error shows them, such as key="value".
func (e *Error) FormatSetting() string {
	key := quoteTruncated(e.Key, maxKeyText)
	if plain := key[1 : len(key)-1]; plain == e.Key {
		key = plain
	}
	return key + "=" + quoteTruncated(e.Value, maxValueText)
}

// Errors are all the bad values of one pod, in the order of the keys in Parse and, within a
// list, in the list's order. It is never empty and has at most 16 entries. errors.As finds
// the first one.
type Errors []*Error

// Error returns one line for each bad value.
func (e Errors) Error() string {
	lines := make([]string, len(e))
	for i, one := range e {
		lines[i] = one.Error()
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the individual errors.
func (e Errors) Unwrap() []error {
	list := make([]error, len(e))
	for i, one := range e {
		list[i] = one
	}
	return list
}

// Quote formats a value as messages show it: in double quotes, escaped, and truncated if it is long.
func Quote(value string) string { return quoteTruncated(value, maxValueText) }

// quoteTruncated returns s escaped and in double quotes, with at most limit bytes between them. Three dots
// mark a truncation.
func quoteTruncated(s string, limit int) string {
	if len(s) <= limit {
		if quoted := strconv.Quote(s); len(quoted) <= limit+len(`""`) {
			return quoted
		}
	}
	const dots = "..."
	var b strings.Builder
	for i := 0; i < len(s); {
		_, size := utf8.DecodeRuneInString(s[i:])
		piece := strconv.Quote(s[i : i+size])
		piece = piece[1 : len(piece)-1]
		if b.Len()+len(piece)+len(dots) > limit {
			break
		}
		b.WriteString(piece)
		i += size
	}
	return `"` + b.String() + dots + `"`
}
