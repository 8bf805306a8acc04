package explain

import (
	"fmt"
	"slices"
	"strings"
)

// sentence is a text in two lengths. brief omits the minor details, which the steps also give.
type sentence struct {
	full, brief string
	// names are the values that were formatted into the text, such as a service or a callTarget's label.
	names []string
}

func newSentence(text string) sentence { return sentence{full: text, brief: text} }

func formatSentence(format string, args ...any) sentence {
	s := newSentence(fmt.Sprintf(format, args...))
	for _, arg := range args {
		s.names = append(s.names, fmt.Sprint(arg))
	}
	return s
}

func (s sentence) prepend(text string) sentence { return newSentence(text).join("", s) }

func (s sentence) add(text string) sentence { return s.join("", newSentence(text)) }

func (s sentence) addMinor(text string) sentence { return s.join("", sentence{full: text}) }

// addAside adds a minor detail in parentheses.
func (s sentence) addAside(aside sentence) sentence {
	return s.join("", sentence{full: " (" + aside.full + ")", names: aside.names})
}

// join returns both sentences with a separator, or the only sentence that is not empty.
func (s sentence) join(separator string, next sentence) sentence {
	if s.full == "" || next.full == "" {
		separator = ""
	}
	return sentence{full: s.full + separator + next.full, brief: s.brief + separator + next.brief, names: slices.Concat(s.names, next.names)}
}

// or returns the sentence, or the fallback if the sentence is empty.
func (s sentence) or(fallback sentence) sentence {
	if s.full == "" {
		return fallback
	}
	return s
}

// mentions reports whether one of these names was formatted into the sentence.
func (s sentence) mentions(names ...string) bool {
	return slices.ContainsFunc(s.names, func(name string) bool { return name != "" && slices.Contains(names, name) })
}

func (s sentence) fits(maxWords int) bool { return len(strings.Fields(s.full)) <= maxWords }

// fit omits the minor details if the sentence has too many words.
func (s sentence) fit(maxWords int) string {
	if s.fits(maxWords) {
		return s.full
	}
	return s.brief
}
