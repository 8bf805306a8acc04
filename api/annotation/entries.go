package annotation

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
)

// MaxLimitEntries is the maximum number of entries in a key for rate limits or faults.
const MaxLimitEntries = 64

// parseEntries calls parse for each entry of a key for rate limits or faults, and returns the errors. Semicolons, commas or
// line breaks separate entries.
func parseEntries(key, value string, parse func(entry string) *access.SyntaxError) (invalid Errors) {
	addError := func(problem, fix string) {
		if len(invalid) < maxErrors {
			invalid = append(invalid, &Error{Key: key, Value: value, Problem: problem, Remedy: fix})
		}
	}
	count := 0
	for text := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ';' || r == ',' || r == '\n' }) {
		if text = trimBlanks(text); text == "" {
			continue
		}
		if count++; count > MaxLimitEntries {
			addError(fmt.Sprintf("only the first %d entries apply", MaxLimitEntries), "remove the others")
			break
		}
		if err := parse(text); err != nil {
			addError(quoteTruncated(err.Text, maxEntryText)+": "+err.Problem, err.Fix)
		}
	}
	if count == 0 {
		addError("empty value", "remove the key")
	}
	return invalid
}

func joinEntries[E fmt.Stringer](entries []E) string {
	texts := make([]string, len(entries))
	for i, e := range entries {
		texts[i] = e.String()
	}
	return strings.Join(texts, "; ")
}

func splitBlanks(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(blanks, r) })
}

// parseHTTPPort reads the port of an entry that applies to requests.
func parseHTTPPort(text string, tcpPorts []uint16) (uint16, *access.SyntaxError) {
	number, err := port.ParseNumber(text)
	switch {
	case err != nil:
		return 0, &access.SyntaxError{Text: text, Problem: "not a port", Fix: "start the entry with the pod's port number"}
	case port.Mesh(number):
		return 0, &access.SyntaxError{Text: text, Problem: "a port of the mesh", Fix: "write the application's port"}
	case slices.Contains(tcpPorts, number):
		return 0, &access.SyntaxError{Text: text, Problem: "the pod declares this port as tcp", Fix: "remove the entry, or declare it as HTTP"}
	}
	return number, nil
}

// parseInRange returns a decimal number from least to most, or 0 for any other text.
func parseInRange(text string, least, most uint32) uint32 {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || uint32(n) < least || uint32(n) > most {
		return 0
	}
	return uint32(n)
}
