package reference

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const crdsIntroduction = `<!-- make generate writes this page from the Go types in api. Do not edit it. -->

# Custom resources

You write only FederationPeers; see [Federation](../guides/federation.md). The mesh writes the other resources.
`

type crd struct {
	Spec struct {
		Group string
		Scope string
		Names struct {
			Kind       string
			ShortNames []string
		}
		Versions []struct {
			Name   string
			Schema struct{ OpenAPIV3Schema schema }
		}
	}
}

// schema has the parts of an OpenAPI schema that the page shows.
type schema struct {
	Type, Description                  string
	Required                           []string
	Properties                         map[string]schema
	Items, AdditionalProperties        *schema
	Enum                               []string
	Default                            json.RawMessage
	Minimum, Maximum                   *int64
	MaxLength, MaxItems, MaxProperties *int64
}

func renderCRDs(t *testing.T) string {
	t.Helper()
	var page strings.Builder
	page.WriteString(crdsIntroduction)
	for _, file := range []string{
		"components/federation/crd/federation.aether.io_federationpeers.yaml",
		"components/federation/crd/federation.aether.io_importedservices.yaml",
		"crd/endpoint.aether.io_serviceendpoints.yaml",
	} {
		var c crd
		if err := yaml.Unmarshal([]byte(readText(t, repo.Path("registrar/deploy/"+file))), &c); err != nil {
			t.Fatal(err)
		}
		for _, version := range c.Spec.Versions {
			root := version.Schema.OpenAPIV3Schema
			fmt.Fprintf(&page, "\n## %s\n\nAPI version: `%s/%s`. Scope: %s.", c.Spec.Names.Kind, c.Spec.Group, version.Name, c.Spec.Scope)
			for _, name := range c.Spec.Names.ShortNames {
				fmt.Fprintf(&page, " Short name: `%s`.", name)
			}
			fmt.Fprintf(&page, "\n\n%s\n\n%s", root.Description, renderHeader("Field", "Type", "Constraints", "Description"))
			maps.DeleteFunc(root.Properties, func(name string, _ schema) bool { return name != "spec" && name != "status" })
			var fields table
			root.addFields(&fields, "")
			page.WriteString(fields.String())
		}
	}
	return page.String()
}

// addFields adds a row for each field of an object, and for each field nested in it.
func (s schema) addFields(to *table, prefix string) {
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		field := s.Properties[name]
		constraints := field.listConstraints()
		if slices.Contains(s.Required, name) {
			constraints = slices.Insert(constraints, 0, "required")
		}
		to.addRow("`"+prefix+name+"`", field.describeType(), strings.Join(constraints, "; "), field.Description)
		if field.Items != nil {
			field.Items.addFields(to, prefix+name+"[].")
		} else {
			field.addFields(to, prefix+name+".")
		}
	}
}

func (s schema) describeType() string {
	switch {
	case s.Items != nil:
		return "list of " + s.Items.describeType()
	case s.AdditionalProperties != nil:
		return "map of " + s.AdditionalProperties.describeType()
	}
	return s.Type
}

func (s schema) listConstraints() []string {
	var all []string
	if len(s.Enum) > 0 {
		all = append(all, "one of `"+strings.Join(s.Enum, "`, `")+"`")
	}
	if s.Default != nil {
		all = append(all, "default `"+string(s.Default)+"`")
	}
	for _, limit := range []struct {
		format string
		value  *int64
	}{
		{"at least %d", s.Minimum},
		{"at most %d", s.Maximum},
		{"at most %d characters", s.MaxLength},
		{"at most %d items", s.MaxItems},
		{"at most %d entries", s.MaxProperties},
	} {
		if limit.value != nil {
			all = append(all, fmt.Sprintf(limit.format, *limit.value))
		}
	}
	return all
}
