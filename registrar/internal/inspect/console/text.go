package console

import (
	"slices"
	"strings"
)

// svgText is SVG text, which neither wraps nor clips. If Length is not 0, the browser fits the text to that width, so that
// it stays in its box in any font.
type svgText struct {
	Text   string
	Length int
}

// fitText fits a text in a font of the given size into a width. It shortens the text in the middle, because names often
// differ only at their end.
func fitText(s string, width int, size float64) svgText {
	const longest = 40 // more characters fit in no box of the map
	runes := []rune(s)
	for keep := min(len(runes), longest); size*estimateWidth(s) > 1.05*float64(width); keep-- {
		s = string(slices.Concat(runes[:keep/2], []rune("…"), runes[len(runes)-keep/2:]))
	}
	// The widest common font needs a quarter more than the estimate.
	if estimate := size * estimateWidth(s); 1.25*estimate > float64(width) {
		return svgText{s, min(int(estimate), width)}
	}
	return svgText{Text: s}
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
