package federationv1alpha1

import (
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/pemtext"
)

const (
	fixRoots    = "write what `registrar federation roots` prints in the peer's mesh"
	fixServices = "write what `registrar federation offer` prints in the peer's mesh, or [] to import nothing"
)

// Resolve replaces the file names in c with the files' contents, normalizes the roots' PEM, and checks each peer
// with CheckComplete. read receives each name as it is written.
func (c Config) Resolve(read func(name string) ([]byte, error)) (Config, error) {
	peers := make([]Peer, len(c.Peers))
	for i, p := range c.Peers {
		path := fmt.Sprintf("peers[%d]", i)
		for _, field := range []struct {
			name, fix string
			text      *string
		}{{"roots", fixRoots, &p.Roots}, {"services", fixServices, &p.Services}} {
			if *field.text == "" || !isFileName(*field.text) {
				continue
			}
			data, err := read(*field.text)
			if err == nil { // Windows tools write a byte order mark, and some write UTF-16
				data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data)
			}
			if err != nil {
				return Config{}, fmt.Errorf("%s.%s: %w; name a file in the configuration's directory, or write the content inline", path, field.name, err)
			}
			if len(data) == 0 {
				return Config{}, limit.Errorf(path+"."+field.name, "the file %q is empty; %s", *field.text, field.fix)
			}
			*field.text = string(data)
		}
		p.Roots = string(pemtext.Normalize([]byte(p.Roots)))
		if err := p.CheckComplete(path); err != nil {
			return Config{}, err
		}
		peers[i] = p
	}
	c.Peers = peers
	return c, nil
}

// isFileName distinguishes a file name from inline content. PEM, JSON and YAML lists have several lines, or
// begin with a bracket or a dash.
func isFileName(text string) bool {
	text = strings.TrimSpace(text)
	return !strings.Contains(text, "\n") && !strings.HasPrefix(text, "[") && !strings.HasPrefix(text, "- ")
}

// CheckComplete returns a *limit.FieldError below field if Roots or Services is cut off, or has a
// part that would be ignored. It is meant for new input. Validate omits these checks because it
// must accept the last good configuration that an earlier release stored.
func (p Peer) CheckComplete(field string) error {
	// The PEM decoder silently skips a damaged block. Validate reports roots without any usable block.
	if roots, err := p.RootCertificates(); err == nil {
		begun, ended := strings.Count(p.Roots, "-----BEGIN"), strings.Count(p.Roots, "-----END")
		if lines := strings.Fields(p.Roots); begun != len(roots) || ended != len(roots) || strings.HasPrefix("-----BEGIN", lines[len(lines)-1]) {
			return limit.Errorf(field+".roots", "a certificate is truncated or corrupt; %s", fixRoots)
		}
	}
	if p.Services == "" {
		return nil
	}
	if err := checkServicesComplete([]byte(p.Services)); err != nil {
		return limit.Errorf(field+".services", "%v; %s", err, fixServices)
	}
	return nil
}

func checkServicesComplete(data []byte) error {
	root, err := readDocument(data)
	if err != nil {
		return err
	}
	if root == nil {
		return errors.New("it is empty")
	}
	// ParseServices reads only the first document, even an empty one. Validate reports its errors.
	if services, err := hamlettypes.ParseServices(data); err == nil && len(services) != len(root.Content) {
		return fmt.Errorf(`line %d: the list follows an empty document, so remove the extra "---"`, root.Line)
	}
	return checkValuesPresent(root)
}

// checkValuesPresent refuses a key or a list item that is followed by nothing. It accepts an explicit
// null, which JSON encoders write for unset fields.
func checkValuesPresent(parent *yaml.Node) error {
	for i, node := range parent.Content {
		if isNull(node) && node.Value == "" {
			if parent.Kind == yaml.MappingNode && i%2 == 1 {
				return fmt.Errorf("line %d: %q has no value", node.Line, parent.Content[i-1].Value)
			}
			return fmt.Errorf("line %d: an item has no value", node.Line)
		}
		if err := checkValuesPresent(node); err != nil {
			return err
		}
	}
	return nil
}
