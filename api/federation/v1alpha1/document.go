package federationv1alpha1

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// readDocument returns the root of the only YAML document in data that has content, or nil if there
// is none. Empty documents, such as the one after a trailing "---", are ignored.
func readDocument(data []byte) (*yaml.Node, error) {
	var root *yaml.Node
	for decoder := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, err
		case isNull(document.Content[0]):
			continue
		case root != nil:
			return nil, fmt.Errorf(`line %d: a second document begins after "---" and would be ignored; merge the documents`, document.Line)
		}
		root = document.Content[0]
		// The library detects duplicate keys, alias cycles and excessive aliasing only when it decodes values.
		if err := root.Decode(new(any)); err != nil {
			return nil, flattenError(err)
		}
		if err := checkKeysPresent(root); err != nil {
			return nil, err
		}
	}
}

// checkKeysPresent refuses a null key, whose entry the library would silently drop.
func checkKeysPresent(parent *yaml.Node) error {
	for i, node := range parent.Content {
		if parent.Kind == yaml.MappingNode && i%2 == 0 && isNull(node) {
			return fmt.Errorf("line %d: a field has no name; write its name before the colon, such as ports: [8080]", node.Line)
		}
		if err := checkKeysPresent(node); err != nil {
			return err
		}
	}
	return nil
}

// flattenError reduces the library's multiline list of errors to the first, which starts with its line number.
func flattenError(err error) error {
	if list, ok := errors.AsType[*yaml.TypeError](err); ok && len(list.Errors) > 0 {
		return errors.New(list.Errors[0])
	}
	return err
}

func isNull(n *yaml.Node) bool { return n.ShortTag() == "!!null" }

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// findEntry returns the key and the value of an entry that a mapping has directly, not through a merge key.
func findEntry(mapping *yaml.Node, name string) (key, value *yaml.Node) {
	for i := 0; mapping.Kind == yaml.MappingNode && i < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == name {
			return mapping.Content[i], mapping.Content[i+1]
		}
	}
	return nil, nil
}

// pathElement matches a field name or a list index in a path.
var pathElement = regexp.MustCompile(`\w+`)

// FindLine returns the line of a field, such as "peers[0].exports[1].service", in the text of a
// configuration. For a field that is absent, it returns the line of the closest enclosing field or
// list item, or 0 if there is none.
func FindLine(data []byte, field string) (line int) {
	node, err := readDocument(data)
	if err != nil || node == nil {
		return 0
	}
	for _, element := range pathElement.FindAllString(field, -1) {
		node = resolveAlias(node)
		if key, child := findEntry(node, element); key != nil {
			node, line = child, key.Line
		} else if i, err := strconv.Atoi(element); err == nil && node.Kind == yaml.SequenceNode && i < len(node.Content) {
			node, line = node.Content[i], node.Content[i].Line
		} else {
			break
		}
	}
	return line
}
