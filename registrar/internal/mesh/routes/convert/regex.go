package convert

import (
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
)

const (
	maxRegexLength = 1024
	// maxRegexSize limits estimateProgram. Envoy's bootstrap allows RE2 programs of 1,000 instructions.
	maxRegexSize = 800
)

// checkRegex returns the parsed expression, or nil if it has a problem.
func (c *converter) checkRegex(field, expression string) *syntax.Regexp {
	const tooLarge = "is too large for Envoy; use * or + instead of counted repetitions, and split it into several matches"
	switch {
	case expression == "" || strings.ContainsFunc(expression, func(r rune) bool { return r < ' ' || r > '~' }):
		c.refuse(describe(field, expression, "is empty, or is not printable ASCII; use an RE2 expression in ASCII"))
		return nil
	case hasUnicodeEscape(expression):
		c.refuse(describe(field, expression, "names Unicode characters, but Envoy matches bytes; use ASCII, or a class such as [^/]"))
		return nil
	case len(expression) > maxRegexLength:
		c.refuse(describe(field, expression, tooLarge))
		return nil
	}
	parsed, err := syntax.Parse(expression, syntax.Perl)
	switch {
	case err != nil:
		c.refuse(describe(field, expression, "is not a regular expression ("+describeSyntaxError(err)+"); use RE2 syntax"))
	case estimateProgram(parsed) > maxRegexSize:
		c.refuse(describe(field, expression, tooLarge))
	default:
		return parsed
	}
	return nil
}

// hasUnicodeEscape reports whether an expression has an escape that can stand for more than one byte.
func hasUnicodeEscape(expression string) bool {
	unpaired := strings.ReplaceAll(expression, `\\`, "..")
	return slices.ContainsFunc([]string{`\x{`, `\p`, `\P`, `\4`, `\5`, `\6`, `\7`}, func(escape string) bool { return strings.Contains(unpaired, escape) })
}

// describeSyntaxError leaves out the expression, which may be long.
func describeSyntaxError(err error) string {
	text, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "error parsing regexp: "), ": `")
	return text
}

// EstimateInstructions returns an upper bound for the size of RE2's program for an expression of a converted route.
func EstimateInstructions(expression string) int {
	parsed, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return maxRegexSize
	}
	return estimateProgram(parsed)
}

// estimateProgram returns an upper bound for the instructions of RE2's program. It does not compile the expression, which
// for a short text can take a million instructions.
func estimateProgram(re *syntax.Regexp) int {
	size := 0
	for _, sub := range re.Sub {
		size += estimateProgram(sub)
	}
	switch re.Op {
	case syntax.OpLiteral:
		for _, r := range re.Rune {
			size += estimateRange(r)
			for other := unicode.SimpleFold(r); other != r && re.Flags&syntax.FoldCase != 0; other = unicode.SimpleFold(other) {
				size += estimateRange(other)
			}
		}
	case syntax.OpCharClass:
		for i := 0; i < len(re.Rune); i += 2 {
			size += estimateRange(re.Rune[i+1])
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		size = 1 + estimateRange(unicode.MaxRune)
	case syntax.OpRepeat:
		size = (size + 1) * (max(re.Min, re.Max) + 1)
	case syntax.OpConcat:
	default:
		size += 2 + len(re.Sub)
	}
	return min(size, maxRegexSize+1)
}

// estimateRange returns the instructions for a range of code points that ends at high. It assumes UTF-8, which takes more
// than the Latin-1 of Envoy 1.40.
func estimateRange(high rune) int {
	if high <= unicode.MaxASCII {
		return 1
	}
	return 10
}

// removeAnchors returns an expression without ^ and $, which could not match in the middle of a path. re may be nil.
func removeAnchors(re *syntax.Regexp) string {
	if re == nil {
		return ""
	}
	var clearAnchors func(*syntax.Regexp)
	clearAnchors = func(re *syntax.Regexp) {
		if re.Op == syntax.OpBeginText || re.Op == syntax.OpEndText {
			re.Op = syntax.OpEmptyMatch
		}
		for _, sub := range re.Sub {
			clearAnchors(sub)
		}
	}
	clearAnchors(re)
	return re.String()
}
