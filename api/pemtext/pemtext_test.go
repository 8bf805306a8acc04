package pemtext_test

import (
	"bytes"
	"encoding/pem"
	"slices"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/portolan-mesh/portolan/api/pemtext"
)

// Two blocks survive each way of saving and joining their files, and well-formed PEM does not change.
func FuzzNormalize(f *testing.F) {
	f.Add([]byte("first"), bytes.Repeat([]byte("second"), 30))
	f.Add([]byte("\xff\xfe-"), []byte("-----END A------"))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		pemtext.Normalize(first) // arbitrary text must not cause a panic
		a, b := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: first}), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: second})
		plain, cut, mark := slices.Concat(a, b), bytes.TrimSpace(a), []byte("\uFEFF")
		marked := slices.Concat(mark, cut, mark, b)
		wide, err := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewEncoder().Bytes(marked)
		if err != nil {
			t.Fatal(err)
		}
		windows, comment := bytes.ReplaceAll(plain, []byte("\n"), []byte("\r\n")), []byte("subject=CN=b\n")
		for _, tt := range [][2][]byte{
			{plain, plain},
			{windows, windows},
			{marked, plain},
			{wide, plain},
			{slices.Concat(mark, a, mark, b), plain},
			{slices.Concat(cut, []byte(" "), b), plain},
			{slices.Concat(cut, comment, b), slices.Concat(a, comment, b)},
		} {
			if got := pemtext.Normalize(tt[0]); !bytes.Equal(got, tt[1]) {
				t.Errorf("%q became %q", tt[0], got)
			}
		}
	})
}
