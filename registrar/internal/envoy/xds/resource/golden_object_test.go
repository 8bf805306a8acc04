package resource_test

import (
	"bytes"
	"iter"
	"testing"

	"go.yaml.in/yaml/v3"
)

// maxInlineLength is the approximate length up to which a mapping or a list is written on one line.
const maxInlineLength = 100

// object is a YAML value, usually a mapping. Unlike a Go map, it keeps the fields in the order of Envoy's API.
type object struct{ *yaml.Node }

func newObject() object { return object{&yaml.Node{Kind: yaml.MappingNode}} }

func newText(text string) object {
	return object{&yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}}
}

// parseObject reads JSON. It drops positions and styles, so that equal values are deeply equal.
func parseObject(tb testing.TB, data []byte) object {
	tb.Helper()
	var document yaml.Node
	if err := yaml.Unmarshal(data, &document); err != nil {
		tb.Fatal(err)
	}
	var normalize func(*yaml.Node)
	normalize = func(n *yaml.Node) {
		if n.Tag == "!!null" {
			tb.Fatalf("line %d has a null, which the golden files use for a removed field:\n%s", n.Line, data)
		}
		n.Line, n.Column, n.Style = 0, 0, 0
		for _, child := range n.Content {
			normalize(child)
		}
	}
	normalize(&document)
	return object{document.Content[0]}
}

func (o object) exists() bool { return o.Node != nil }

func (o object) add(field string, value object) {
	o.Content = append(o.Content, newText(field).Node, value.Node)
}

// fields yields nothing unless o is a mapping.
func (o object) fields() iter.Seq2[string, object] {
	return func(yield func(string, object) bool) {
		for i := 0; o.exists() && o.Kind == yaml.MappingNode && i < len(o.Content); i += 2 {
			if !yield(o.Content[i].Value, object{o.Content[i+1]}) {
				return
			}
		}
	}
}

// children is like fields, but yields each element of a list instead of the list.
func (o object) children() iter.Seq2[string, object] {
	return func(yield func(string, object) bool) {
		for field, value := range o.fields() {
			elements := []*yaml.Node{value.Node}
			if value.Kind == yaml.SequenceNode {
				elements = value.Content
			}
			for _, element := range elements {
				if !yield(field, object{element}) {
					return
				}
			}
		}
	}
}

// get returns the value at a path of fields. The result may not exist.
func (o object) get(path ...string) object {
	if len(path) == 0 {
		return o
	}
	for field, value := range o.fields() {
		if field == path[0] {
			return value.get(path[1:]...)
		}
	}
	return object{}
}

// text returns the scalar at a path of fields, or "".
func (o object) text(path ...string) string {
	if value := o.get(path...); value.exists() {
		return value.Value
	}
	return ""
}

// formatYAML returns a document for each field of o. The field starts a line, so git shows it in the header of a hunk.
func (o object) formatYAML(tb testing.TB) []byte {
	tb.Helper()
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	encoder.CompactSeqIndent()
	for field, value := range o.fields() {
		inlineShortValues(value.Node)
		document := newObject()
		document.add(field, value)
		if err := encoder.Encode(document.Node); err != nil {
			tb.Fatal(err)
		}
	}
	return out.Bytes()
}

// inlineShortValues selects the flow style for short mappings and lists, and returns the approximate length of n.
func inlineShortValues(n *yaml.Node) int {
	length := len(n.Value) + len(", ")
	for _, child := range n.Content {
		length += inlineShortValues(child)
	}
	if n.Kind != yaml.ScalarNode && length <= maxInlineLength {
		n.Style = yaml.FlowStyle
	}
	return length
}
