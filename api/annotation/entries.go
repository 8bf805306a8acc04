package annotation

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
)

// MaxLimitEntries is the maximum number of entries in a key for rate limits or faults.
const MaxLimitEntries = 64

// quotes are the characters that a shell or YAML would have removed around a value.
const quotes = "\"'`"

// entryList reads the entries of one key.
type entryList[E any] struct {
	// parse reads an entry after normalizeBlanks. It has no side effects, because it also checks suggestions.
	parse     func(text string) (E, *access.SyntaxError)
	continues continuation
	// add stores a valid entry, unless it conflicts with the others or with the object.
	add func(text string, entry E) *access.SyntaxError
}

// read adds the valid entries of a key, and reports the others to p. It returns the text of the others, in which "" stands
// for entries that are missing or were not read.
func (l entryList[E]) read(p *parser, key string) (ignored []string) {
	value := p.annotations[key]
	if strings.Trim(value, spacing) == "" {
		p.addError(key, "empty value", "remove the key")
		return []string{""}
	}
	isValid := func(piece string) bool {
		_, err := l.parse(piece)
		return err == nil
	}
	for i, e := range lexList(value, l.continues, isValid) {
		if i == MaxLimitEntries {
			p.addError(key, fmt.Sprintf("only the first %d entries apply", MaxLimitEntries), "remove the others")
			return append(ignored, "")
		}
		text := normalizeBlanks(e.text)
		entry, err := l.parse(text)
		var corrected string
		if err == nil && e.split == "" {
			err = l.add(text, entry)
		} else if cause, guess := findTypingError(e); cause != nil {
			err = cause
			corrected = normalizeBlanks(guess)
		}
		if err != nil {
			l.report(p, key, err, corrected)
			ignored = append(ignored, text)
		}
	}
	return ignored
}

// FindComment returns an error if a list of port settings, in a place where the mesh reads it, contains "#". The parsers of these
// lists skip comments, so that stored values keep their meaning. But YAML can fold a whole list into the line of its first
// comment. The parsers of all other lists reject "#" themselves.
func FindComment(key, value string, at Place) *Error {
	if row := LookupKey(key); row.list != portSettings || row.Places&at == 0 || !strings.Contains(value, "#") {
		return nil
	}
	return &Error{Key: key, Value: value, Problem: `contains "#", which can hide entries`, Fix: "remove it, and put comments outside the value"}
}

// report adds an error. Its fix is the corrected entry, if that is valid and fits into the message.
func (l entryList[E]) report(p *parser, key string, err *access.SyntaxError, corrected string) {
	problem := err.Problem
	if err.Text != "" {
		problem = quoteTruncated(err.Text, maxEntryText) + ": " + problem
	}
	if _, invalid := l.parse(corrected); invalid != nil || !p.failIfFits(key, problem, "write "+strconv.Quote(corrected)) {
		p.addError(key, problem, err.Fix)
	}
}

// findTypingError returns the cause of an invalid entry if it is the same in every list, and a guess at the intended entry.
func findTypingError(e listEntry) (cause *access.SyntaxError, guess string) {
	newError := func(problem, fix string) *access.SyntaxError {
		return &access.SyntaxError{Text: e.text, Problem: problem, Fix: fix}
	}
	switch i := strings.IndexFunc(e.text, func(r rune) bool { return r > unicode.MaxASCII }); {
	case i >= 0:
		r, _ := utf8.DecodeRuneInString(e.text[i:])
		return newError(fmt.Sprintf("%U is not ASCII", r), "retype or remove that character"), ""
	case strings.ContainsAny(e.text, quotes):
		return newError("contains quotes", "remove them"), strings.NewReplacer(`"`, "", "'", "", "`", "").Replace(e.text)
	case !canStartEntry(e.text[0]):
		return newError(fmt.Sprintf("starts with %q", e.text[:1]), "remove that, and put comments outside the value"), ""
	case strings.Contains(e.split, ","):
		return newError("a comma splits the entry", "remove the comma, or the text after it"), removeSeparators(e.text)
	case e.split != "":
		return newError("the entry is split", "remove the semicolon or line break"), removeSeparators(e.text)
	}
	return nil, ""
}

// removeSeparators joins the pieces of an entry with spaces, or without one before a group of three digits.
func removeSeparators(text string) string {
	var b strings.Builder
	for piece := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(separators, r) }) {
		if !startsWithGroup(piece) {
			b.WriteByte(' ')
		}
		b.WriteString(piece)
	}
	return b.String()
}

func joinEntries[E fmt.Stringer](entries []E) string {
	texts := make([]string, len(entries))
	for i, e := range entries {
		texts[i] = e.String()
	}
	return strings.Join(texts, "; ")
}

// parseIdentity reads a caller. Only a SPIFFE ID keeps its case, because its path is case-sensitive.
func parseIdentity(text string) access.Identity {
	if strings.Contains(text, ":") {
		return access.Identity(text)
	}
	return access.Identity(lowerASCII(text))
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
