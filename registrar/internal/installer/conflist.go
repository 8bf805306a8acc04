package installer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// errAlone means that the list has no plugin that could come before ours.
var errAlone = fmt.Errorf("it has no plugin other than portolan: %w", model.Fix("add the plugin that assigns the address before it"))

// span is the position of one plugin's entry in the text of a list.
type span struct {
	start, end int
	ours       bool
}

// conflist is the text of a network configuration list with the positions of its entries.
// Edits change only our entries, so all other bytes stay the same.
type conflist struct {
	text    []byte
	plugins []span
}

// parseList finds the entries of a list. If a key occurs twice the last one counts, as in
// runtimes.
func parseList(text []byte) (conflist, error) {
	l := conflist{text: text}
	if !json.Valid(text) {
		var v any
		return l, json.Unmarshal(text, &v) // returns the error with its position
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	if open, err := dec.Token(); err != nil || open != json.Delim('{') {
		return l, errors.Join(errors.New("it is not a JSON object"), err)
	}
	for dec.More() {
		key, err := dec.Token()
		if err != nil {
			return l, err
		}
		var value json.RawMessage
		if err := dec.Decode(&value); err != nil {
			return l, err
		}
		if key != "plugins" {
			continue
		}
		if l.plugins, err = findEntries(value, int(dec.InputOffset())-len(value)); err != nil {
			return l, err
		}
	}
	if len(l.plugins) == 0 {
		return l, errors.New(`it has no entries in "plugins"`)
	}
	return l, nil
}

// findEntries returns the positions of the elements of a JSON array that begins at base.
func findEntries(array json.RawMessage, base int) ([]span, error) {
	dec := json.NewDecoder(bytes.NewReader(array))
	dec.UseNumber()
	open, err := dec.Token()
	if err != nil {
		return nil, err
	}
	if open != json.Delim('[') {
		return nil, nil // a later key of the same name may have the list
	}
	var out []span
	for dec.More() {
		var raw json.RawMessage
		if err := dec.Decode(&raw); err != nil {
			return nil, err
		}
		end := int(dec.InputOffset())
		out = append(out, span{start: base + end - len(raw), end: base + end, ours: ownedlist.IsEntry(raw)})
	}
	return out, nil
}

// isChained reports whether our entry follows another plugin's.
func (l conflist) isChained() bool {
	return slices.IndexFunc(l.plugins, func(s span) bool { return !s.ours }) == 0 &&
		slices.ContainsFunc(l.plugins, func(s span) bool { return s.ours })
}

// insertEntry returns the list with entry exactly once, after another plugin. If our entry is
// already after another plugin it stays there, so that plugins after it keep their place. A
// list that is already correct is returned unchanged.
func insertEntry(text, entry []byte) ([]byte, error) {
	l, err := parseList(text)
	if err != nil {
		return nil, err
	}
	first := slices.IndexFunc(l.plugins, func(s span) bool { return !s.ours })
	if first < 0 {
		return nil, errAlone
	}
	keep := -1
	for i, s := range l.plugins {
		if s.ours && i > first {
			keep = i
			break
		}
	}
	var edits []edit
	for i, s := range l.plugins {
		if s.ours && i != keep {
			edits = append(edits, l.cutEntry(i, first))
		}
	}
	switch {
	case keep < 0:
		last := l.plugins[len(l.plugins)-1].end
		edits = append(edits, edit{start: last, end: last, text: append(l.entrySeparator(), entry...)})
	case !equalJSON(text[l.plugins[keep].start:l.plugins[keep].end], entry):
		edits = append(edits, edit{start: l.plugins[keep].start, end: l.plugins[keep].end, text: entry})
	}
	return applyEdits(text, edits), nil
}

// removeEntry returns the list without our entries; the same text if there are none.
// removeEntry(insertEntry(x)) is x, byte for byte.
func removeEntry(text []byte) ([]byte, error) {
	l, err := parseList(text)
	if err != nil {
		return nil, err
	}
	first := slices.IndexFunc(l.plugins, func(s span) bool { return !s.ours })
	if first < 0 {
		return nil, errAlone
	}
	var edits []edit
	for i, s := range l.plugins {
		if s.ours {
			edits = append(edits, l.cutEntry(i, first))
		}
	}
	return applyEdits(text, edits), nil
}

// cutEntry returns an edit that removes entry i and one separator. It takes the following separator if i
// precedes the first foreign entry, and the preceding separator otherwise.
func (l conflist) cutEntry(i, first int) edit {
	if i < first {
		return edit{start: l.plugins[i].start, end: l.plugins[i+1].start}
	}
	return edit{start: l.plugins[i-1].end, end: l.plugins[i].end}
}

// entrySeparator returns the text to put before an appended entry. It copies the separator of the last two
// entries or, if there is only one entry, uses a comma and that entry's leading white space.
func (l conflist) entrySeparator() []byte {
	last := len(l.plugins) - 1
	if last > 0 {
		return bytes.Clone(l.text[l.plugins[last-1].end:l.plugins[last].start])
	}
	before := l.text[:l.plugins[0].start]
	space := before[len(bytes.TrimRight(before, " \t\r\n")):]
	return append([]byte{','}, space...)
}

// edit replaces a part of a text.
type edit struct {
	start, end int
	text       []byte
}

// applyEdits applies edits that do not overlap.
func applyEdits(text []byte, edits []edit) []byte {
	slices.SortFunc(edits, func(a, b edit) int { return a.start - b.start })
	var out []byte
	at := 0
	for _, e := range edits {
		out = append(append(out, text[at:e.start]...), e.text...)
		at = e.end
	}
	return append(out, text[at:]...)
}

// equalJSON reports whether two JSON texts have the same value.
func equalJSON(a, b []byte) bool {
	ca, errA := canonicalJSON(a)
	cb, errB := canonicalJSON(b)
	return errA == nil && errB == nil && bytes.Equal(ca, cb)
}

// canonicalJSON returns a JSON value with sorted keys, without white space, and with its
// numbers as written.
func canonicalJSON(text []byte) ([]byte, error) {
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	var v any
	if err := dec.Decode(&v); err != nil {
		return nil, err
	}
	return json.Marshal(v)
}
