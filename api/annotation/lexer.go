package annotation

import (
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
)

// This file splits the lists of rate limits, faults, balancing and failover into entries. Access rules have their own
// syntax, because their entries contain commas.

const (
	// separators end an entry.
	separators = ",;\n"
	// spacing is all that can stand between two entries. blanks has the line break.
	spacing = blanks + ",;"
	digits  = "0123456789"
)

// span is a part of a list.
type span struct{ start, end int }

// listEntry is one entry as it was typed, without comments and surrounding blanks.
type listEntry struct {
	text string
	// split is the text between two pieces that were meant as one entry. Such an entry is invalid.
	split string
}

// continuation reports whether a piece is the rest of the piece before it, as "000" is in "8080=1,000". gap is the text
// between them. Applying only the first piece would give it a meaning that its author did not intend.
type continuation func(before, gap, piece string) bool

// lexList returns the entries of a list.
// isValid reports whether a piece is an entry on its own.
func lexList(value string, continues continuation, isValid func(piece string) bool) (entries []listEntry) {
	text := removeComments(value)
	var first, before span
	for _, piece := range findPieces(text) {
		previous, gap, current := text[before.start:before.end], text[before.end:piece.start], text[piece.start:piece.end]
		// The comma in "9,100=5" or "80, 8080=5" belongs to the entry's port, and ends no entry.
		splitsPort := isNumberBeforeComma(previous, gap) && (groupsThousands(previous, gap, current) || before == first && !isValid(previous))
		if len(entries) > 0 && (splitsPort || continues(previous, gap, current)) {
			entries[len(entries)-1] = listEntry{text: text[first.start:piece.end], split: gap}
		} else {
			entries = append(entries, listEntry{text: current})
			first = piece
		}
		before = piece
	}
	return entries
}

// ReplacePorts returns a list with other numbers for the ports that start its entries, and keeps all other text. It also
// works for an access rule, because no caller is a number. The result must be parsed to find out whether it is valid.
func ReplacePorts(value string, replace func(uint16) uint16) string {
	for _, piece := range slices.Backward(findPieces(value)) {
		text := value[piece.start:piece.end]
		length := strings.IndexAny(text, blanks+"=")
		if number, err := port.ParseNumber(text[:max(length, 0)]); err == nil && replace(number) != number {
			value = value[:piece.start] + strconv.Itoa(int(replace(number))) + value[piece.start+length:]
		}
	}
	return value
}

// removeComments removes the text from each "#" to the end of its line, unless the "#" is inside a word. Only stored values
// have comments; see FindComment.
func removeComments(value string) string {
	lines := strings.Split(value, "\n")
	for n, line := range lines {
		for i := range len(line) {
			if line[i] == '#' && (i == 0 || strings.IndexByte(spacing, line[i-1]) >= 0) {
				lines[n] = line[:i]
				break
			}
		}
	}
	return strings.Join(lines, "\n")
}

// findPieces returns the parts of text between separators, except for empty parts.
func findPieces(text string) (pieces []span) {
	var last span
	for {
		rest := strings.TrimLeft(text[last.end:], spacing)
		if rest == "" {
			return pieces
		}
		start := len(text) - len(rest)
		gap := text[last.end:start]
		stops := separators
		if (len(pieces) == 0 || strings.Contains(gap, "\n")) && !canStartEntry(rest[0]) {
			stops = "\n" // the line may be quoted, or a comment in another notation, so no part of it applies
		}
		if i := strings.IndexAny(rest, stops); i >= 0 {
			rest = rest[:i]
		}
		rest = trimBlanks(rest)
		if len(pieces) > 0 && trimBlanks(gap) == "" && isWrapped(text[last.start:last.end], rest) {
			pieces = pieces[:len(pieces)-1]
			start = last.start
		}
		last = span{start: start, end: last.end + len(gap) + len(rest)}
		pieces = append(pieces, last)
	}
}

func canStartEntry(c byte) bool {
	return strings.Contains("*=:abcdefghijklmnopqrstuvwxyz"+digits, lowerASCII(string(rune(c))))
}

// isWrapped reports whether the line break between two pieces is only whitespace beside an operator.
func isWrapped(before, piece string) bool {
	isBesideOperator := strings.HasSuffix(before, "=") || isOperator(piece[0])
	return isBesideOperator && (!strings.Contains(piece, "=") || !strings.Contains(before, "="))
}

func isOperator(c byte) bool { return c == '=' || c == ':' }

// normalizeBlanks returns an entry with one space between its words, and none around an operator.
func normalizeBlanks(entry string) string {
	var b strings.Builder
	before := "="
	for word := range strings.FieldsFuncSeq(entry, func(r rune) bool { return strings.ContainsRune(blanks, r) }) {
		if !isOperator(before[len(before)-1]) && !isOperator(word[0]) {
			b.WriteByte(' ')
		}
		b.WriteString(word)
		before = word
	}
	return b.String()
}

// isBareAfterComma reports whether a piece follows a comma and has no "=".
func isBareAfterComma(gap, piece string) bool {
	return strings.Contains(gap, ",") && !strings.Contains(piece, "=")
}

func isNumberBeforeComma(before, gap string) bool {
	return strings.Trim(before, digits) == "" && strings.Contains(gap, ",")
}

// groupsThousands reports whether a number and the start of the next piece read as one port with a thousands separator.
func groupsThousands(number, gap, piece string) bool {
	return len(number) <= len("65") && gap == "," && startsWithGroup(piece)
}

// startsWithGroup reports whether text starts with exactly three digits.
func startsWithGroup(text string) bool {
	return len(text)-len(strings.TrimLeft(text, digits)) == len("000")
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
