package explain

import "strings"

// sentence is a text in two lengths. brief omits the minor details, which the steps also give.
type sentence struct{ full, brief string }

func newSentence(text string) sentence { return sentence{full: text, brief: text} }

func (s sentence) prepend(text string) sentence {
	return sentence{full: text + s.full, brief: text + s.brief}
}

func (s sentence) add(text string) sentence {
	return sentence{full: s.full + text, brief: s.brief + text}
}

func (s sentence) addMinor(text string) sentence {
	return sentence{full: s.full + text, brief: s.brief}
}

// join returns both sentences with a separator, or the only sentence that is not empty.
func (s sentence) join(separator string, next sentence) sentence {
	if s.full == "" || next.full == "" {
		separator = ""
	}
	return sentence{full: s.full + separator + next.full, brief: s.brief + separator + next.brief}
}

func (s sentence) fits(maxWords int) bool { return len(strings.Fields(s.full)) <= maxWords }

// fit omits the minor details if the sentence has too many words.
func (s sentence) fit(maxWords int) string {
	if s.fits(maxWords) {
		return s.full
	}
	return s.brief
}
