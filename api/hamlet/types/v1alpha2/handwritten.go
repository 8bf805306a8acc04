package hamlettypes

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// decodeHandwritten reads entry i of a YAML list that protojson refused. It also accepts unquoted numbers
// and booleans as strings, and a single item in place of a list. Its errors name the line and the field.
func decodeHandwritten(readEntries func() ([]yaml.Node, error), i int) (*FederatedService, error) {
	entries, err := readEntries()
	if err != nil {
		return nil, err
	}
	if i >= len(entries) { // the two YAML libraries disagree
		return nil, fmt.Errorf("the list has only %d entries", len(entries))
	}
	out := &FederatedService{}
	return out, decodeMessage(&entries[i], out.ProtoReflect(), "")
}

// newEntryReader returns a function that parses a YAML list once, when it is first called.
func newEntryReader(data []byte) func() ([]yaml.Node, error) {
	return sync.OnceValues(func() (entries []yaml.Node, err error) {
		err = yaml.Unmarshal(data, &entries)
		return entries, err
	})
}

func refuseNode(n *yaml.Node, path, problem string) error {
	return fmt.Errorf("line %d of the list: %s", n.Line, strings.TrimPrefix(strings.TrimPrefix(path, ".")+": "+problem, ": "))
}

func decodeMessage(n *yaml.Node, to protoreflect.Message, path string) error {
	fields := to.Descriptor().Fields()
	names := make([]string, fields.Len())
	for i := range names {
		names[i] = fields.Get(i).JSONName()
	}
	var entries map[string]yaml.Node
	if n.Decode(&entries) != nil || entries == nil {
		return refuseNode(n, path, "must be a mapping with some of the fields "+strings.Join(names, ", "))
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		child, field := entries[name], fields.ByJSONName(name)
		if field == nil {
			field = fields.ByTextName(name)
		}
		switch {
		case field == nil:
			return refuseNode(&child, path, fmt.Sprintf("unknown field %q; the fields are %s", name, strings.Join(names, ", ")))
		case to.Has(field):
			return refuseNode(&child, path, fmt.Sprintf("%q repeats the field %s; remove one of the two", name, field.JSONName()))
		}
		if err := decodeField(&child, to, field, path+"."+name); err != nil {
			return err
		}
	}
	return nil
}

func decodeField(n *yaml.Node, to protoreflect.Message, field protoreflect.FieldDescriptor, path string) error {
	switch {
	case n.ShortTag() == "!!null":
		return nil
	case field.IsMap():
		var entries map[string]yaml.Node
		if n.Decode(&entries) != nil {
			return refuseNode(n, path, "must be a mapping, such as {PORT: 8080}")
		}
		for _, key := range slices.Sorted(maps.Keys(entries)) {
			value, err := decodeScalar(new(entries[key]), field.MapValue(), path+"."+key)
			if err != nil {
				return err
			}
			to.Mutable(field).Map().Set(protoreflect.ValueOfString(key).MapKey(), value)
		}
		return nil
	case field.IsList():
		return decodeList(n, to.Mutable(field).List(), field, path)
	}
	value, err := decodeScalar(n, field, path)
	if err == nil {
		to.Set(field, value)
	}
	return err
}

func decodeList(n *yaml.Node, to protoreflect.List, field protoreflect.FieldDescriptor, path string) (err error) {
	var items []yaml.Node
	if n.Decode(&items) != nil {
		items = []yaml.Node{*n}
	}
	for i := range items {
		value, at := to.NewElement(), fmt.Sprintf("%s[%d]", path, i)
		if field.Message() != nil {
			err = decodeMessage(&items[i], value.Message(), at)
		} else {
			value, err = decodeScalar(&items[i], field, at)
		}
		if err != nil {
			return err
		}
		to.Append(value)
	}
	return nil
}

// decodeScalar supports the two kinds that a FederatedService has: strings, and uint32 for ports.
func decodeScalar(n *yaml.Node, field protoreflect.FieldDescriptor, path string) (protoreflect.Value, error) {
	var text *string
	if n.Decode(&text) != nil || text == nil || !utf8.ValidString(*text) { // !!binary can contain any bytes
		return protoreflect.Value{}, refuseNode(n, path, "must be a single value")
	}
	if field.Kind() == protoreflect.StringKind {
		return protoreflect.ValueOfString(*text), nil
	}
	number, err := strconv.ParseUint(*text, 10, 32)
	if err != nil {
		return protoreflect.Value{}, refuseNode(n, path, fmt.Sprintf("%.64q is not a number, such as 15443", *text))
	}
	return protoreflect.ValueOfUint32(uint32(number)), nil
}
