package console

import (
	"regexp"
	"strings"
)

// phrase is a part of a message. Messages are written for terminals, so they quote commands in backticks.
type phrase struct {
	Text   string
	IsCode bool
}

// quotedCode does not match backticks within a word, such as a user's path.
var quotedCode = regexp.MustCompile("(^|[ (])`([^`]+)`\\B")

// splitPhrases separates the quoted commands of a message from its other text.
func splitPhrases(message string) (out []phrase) {
	at := 0
	for _, m := range quotedCode.FindAllStringSubmatchIndex(message, -1) {
		out, at = append(out, phrase{Text: message[at:m[3]]}, phrase{message[m[4]:m[5]], true}), m[1]
	}
	return append(out, phrase{Text: message[at:]})
}

// Words returns the text between the spaces, which is empty before a leading space and after a trailing space.
func (p phrase) Words() []string { return strings.Split(p.Text, " ") }

// formatTooltip puts commands in quotation marks, because a tooltip has no markup.
func formatTooltip(message string) string {
	return quotedCode.ReplaceAllString(message, "${1}“${2}”")
}
