package access_test

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"

	"github.com/portolan-mesh/portolan/api/access"
)

func TestWildcardSegments(t *testing.T) {
	t.Parallel()
	rule := mustParse(t, "80=none; 80 GET /users/*/orders=mesh")
	for want, ids := range map[bool][]string{
		true: {
			"7", "ann%40example.com", "auth0%7C1", "auth0%7c1", "J%C3%BCrgen", "J%c3%bcrgen", "a+b", "1,2", "dXNlcg==", "%2B49%2c%3D",
			url.PathEscape("Strauß"), url.PathEscape("Işık"), url.PathEscape("O’Brien"), url.PathEscape("佐々木"), url.PathEscape("김민준"), url.PathEscape("Nguyễn"),
			url.PathEscape("Ελένη"), url.PathEscape("محمد"), url.PathEscape("Лев"), url.PathEscape("ｱｷ"), url.PathEscape("€£©"), url.PathEscape("❤️😀𠮷"), "%F4%8F%BF%BF",
		},
		false: {
			"", "a%2Fb", "a%5Cb", "a%3Bb", "a;b", "a%20b", "a|b", "%61", "%2540", "%25C3%25BC", "%", "%4", "a%2Eb", "%3A", "ü",
			"%C3", "%BC", "%C3%BC%BC", "%C3%Bz", "%C3a", "%E4%B8", "%FF", "%C0%AF", "%C1%9C", "%E0%80%AF", "%F0%80%80%AF", "%ED%A0%80", "%F4%90%80%80",
		},
	} {
		for _, id := range ids {
			if got := describeRequest(rule, 80, webID, "GET /users/"+id+"/orders/a%2Fb?%ff"); strings.HasPrefix(got, "allowed") != want {
				t.Errorf("%q: got %q", id, got)
			}
		}
	}
}

func compileWildcard() *regexp.Regexp {
	return regexp.MustCompile(`^(?:` + access.RequestEntry{Path: "/*"}.ExactPatterns().Target + `)$`)
}

// Of all escapes of one byte, "*" admits five.
func TestWildcardEscapes(t *testing.T) {
	t.Parallel()
	wildcard, got := compileWildcard(), ""
	for c := range 256 {
		if wildcard.MatchString(fmt.Sprintf("/%%%02X", c)) {
			got += string(rune(c))
		}
	}
	if want := "+,=@|"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// No character that "*" admits can become a delimiter or white space. If it can become the text of another entry, that entry
// refuses it. Nearly all other letters are admitted.
func TestWildcardCharacters(t *testing.T) {
	t.Parallel()
	const codePageSlashes = "\u00a5\u00b4\u2044\u20a9\u2215\u2216"
	wildcard, fold, entryText := compileWildcard(), cases.Fold(), regexp.MustCompile(`^[\w.~:@-]+$`)
	var omitted []rune
	for c := rune(utf8.RuneSelf); c < 0x20000; c++ { // the higher planes have only ideographs, tags and private characters
		text := string(c)
		escaped := url.PathEscape(text)
		if !wildcard.MatchString("/" + escaped) {
			if unicode.IsLetter(c) && norm.NFKC.IsNormalString(text) {
				omitted = append(omitted, c)
			}
			continue
		}
		if unicode.IsSpace(c) || unicode.IsControl(c) || c == '\ufeff' || strings.ContainsAny(norm.NFKC.String(text), `/\.;?#%`) || strings.ContainsRune(codePageSlashes, c) {
			t.Errorf("%U is admitted", c)
		}
		for _, meaning := range []string{fold.String(norm.NFKC.String(text)), strings.ToUpper(text), strings.ToLower(text)} {
			if !entryText.MatchString(meaning) {
				continue
			}
			rule := mustParse(t, "80=none; 80 /*=mesh; 80 /a"+meaning+"b=none")
			if got := describeRequest(rule, 80, webID, "GET /a"+escaped+"b"); !strings.HasPrefix(got, "refused") {
				t.Errorf("%U, which can become %q: got %q", c, meaning, got)
			}
		}
	}
	if len(omitted) > 700 {
		t.Errorf("%d letters are not admitted: %q", len(omitted), string(omitted))
	}
}

// What "*" admits does not lead around a more specific entry.
func TestWildcardBesideRefusal(t *testing.T) {
	t.Parallel()
	rule := mustParse(t, "80=none; 80 /users/*=mesh; 80 /users/boss/keys=none; 80 /users/a@sssb/keys=none")
	for _, id := range []string{"boss+", "+boss", "%2Bboss%2b", "bo%C3%9F", "bo%E1%BA%9E", "a%40sssb", "a@s%C3%9Fb", "a@%C3%9Fsb", "boss%C2%A0", "%EF%BD%82oss", "boss%EF%BC%8Fkeys"} {
		if got := describeRequest(rule, 80, webID, "GET /users/"+id+"/keys"); !strings.HasPrefix(got, "refused") {
			t.Errorf("%q: got %q", id, got)
		}
	}
	for _, id := range []string{"bos", "bosss", "boss+1", "b%C3%B6ss"} {
		if got := describeRequest(rule, 80, webID, "GET /users/"+id+"/keys"); got != "allowed /users/*" {
			t.Errorf("%q: got %q", id, got)
		}
	}
}

// A dot segment stays ambiguous with a "+" around it, which form decoding and trimming would remove.
func TestWildcardWithPaddedDots(t *testing.T) {
	t.Parallel()
	rule := mustParse(t, "80=none; 80 /users/*/orders=mesh")
	for _, id := range []string{"..+", "+..", "..%2B", "%2b..", ".+", "+.+"} {
		if got := describeRequest(rule, 80, webID, "GET /users/"+id+"/orders"); !strings.HasPrefix(got, "refused") {
			t.Errorf("%q: got %q", id, got)
		}
	}
}

// A segment that "*" admits decodes to valid UTF-8 without a delimiter.
func FuzzWildcard(f *testing.F) {
	for _, segment := range []string{"a+b", "%C3%BC", "%F0%9F%98%80", "%ED%A0%80", "%C0%AF"} {
		f.Add(segment)
	}
	wildcard := compileWildcard()
	f.Fuzz(func(t *testing.T, segment string) {
		if strings.ContainsAny(segment, "/?") || !wildcard.MatchString("/"+segment) {
			return
		}
		if text, err := url.PathUnescape(segment); err != nil || !utf8.ValidString(text) || strings.ContainsAny(norm.NFKC.String(text), `/\;?#%`) {
			t.Errorf("%q is admitted, and decodes to %q (%v)", segment, text, err)
		}
	})
}
