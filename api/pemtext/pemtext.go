// Package pemtext repairs what editors and shells do to PEM files. Go and Envoy both skip or reject the affected blocks.
package pemtext

import (
	"bytes"
	"regexp"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// unterminatedBlock matches the end of a block that is followed by more text on the same line.
var unterminatedBlock = regexp.MustCompile(`(-----END [A-Z0-9 ]+-----)[ \t]*(\S)`)

// Normalize decodes UTF-16, removes byte order marks, and starts a new line after each block. Concatenating files can
// leave a mark or a missing newline between any two blocks. Well-formed PEM is returned unchanged.
func Normalize(text []byte) []byte {
	if decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), text); err == nil {
		text = decoded
	}
	text = bytes.ReplaceAll(text, []byte("\uFEFF"), nil)
	return unterminatedBlock.ReplaceAll(text, []byte("$1\n$2"))
}
