package console

import (
	"slices"
	"strconv"
	"strings"
)

// longestText is more characters than fit in any box of the map.
const longestText = 40

// svgText is SVG text, which neither wraps nor clips. If Length is not 0, the browser fits the text to that width, so that
// it stays in its box in any font.
type svgText struct {
	Text   string
	Length int
}

// fitText fits a text in a font of the given size into a width. It shortens the text in the middle, because names often
// differ only at their end.
func fitText(s string, width int, size float64) svgText {
	runes := []rune(s)
	for keep := min(len(runes), longestText); !fitsWidth(s, width, size); keep-- {
		s = string(slices.Concat(runes[:keep/2], []rune("…"), runes[len(runes)-keep/2:]))
	}
	// The widest common font needs a quarter more than the estimate.
	if estimate := size * estimateWidth(s); 1.25*estimate > float64(width) {
		return svgText{s, min(int(estimate), width)}
	}
	return svgText{Text: s}
}

// fitsWidth reports whether a text needs no shortening. The browser can condense it a little.
func fitsWidth(s string, width int, size float64) bool {
	return size*estimateWidth(s) <= 1.05*float64(width)
}

// fitDistinct is like fitText for names that appear together, and that must still differ. It changes them in place.
func fitDistinct(names []*svgText, width int, size float64) {
	var all []string
	for _, name := range names {
		all = append(all, name.Text)
	}
	all = slices.Compact(slices.Sorted(slices.Values(all)))
	alike := map[string][]string{}
	for _, name := range all {
		short := fitText(name, width, size).Text
		alike[short] = append(alike[short], name)
	}
	fitted, isTaken := map[string]svgText{}, map[string]bool{}
	for _, name := range all {
		short := name
		if group := alike[fitText(name, width, size).Text]; len(group) > 1 && !fitsWidth(name, width, size) {
			short = showDifference(name, group, width, size)
		}
		out := fitText(short, width, size)
		for n := 2; isTaken[out.Text]; n++ {
			out = fitText(short+" #"+strconv.Itoa(n), width, size)
		}
		fitted[name], isTaken[out.Text] = out, true
	}
	for _, name := range names {
		*name = fitted[name.Text]
	}
}

// showDifference returns the part of a name that starts with the word in which it differs from the most similar of the others.
func showDifference(name string, others []string, width int, size float64) string {
	const maxShared = 5 // of the characters in that word
	runes, shared := []rune(name), 0
	for _, other := range others {
		n := 0
		for _, r := range other {
			if other == name || n == len(runes) || r != runes[n] {
				break
			}
			n++
		}
		shared = max(shared, n)
	}
	start := shared
	for start > 0 && shared-start < maxShared && !strings.ContainsRune("-_./", runes[start-1]) {
		start--
	}
	runes = runes[start:]
	short := "…" + string(runes)
	for keep := min(len(runes), longestText); !fitsWidth(short, width, size); keep-- {
		short = "…" + string(runes[:keep]) + "…"
	}
	return short
}

// estimateWidth returns the width of a text in a typical semibold font of size 1.
func estimateWidth(s string) float64 {
	var width float64
	for _, r := range s {
		switch {
		case strings.ContainsRune("ijl.:· \"", r):
			width += 0.27
		case strings.ContainsRune("frt1-/", r):
			width += 0.41
		case strings.ContainsRune("mw%@", r) || r > '~':
			width += 0.9
		default:
			width += 0.6
		}
	}
	return width
}
