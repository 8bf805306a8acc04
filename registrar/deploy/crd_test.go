package deploy_test

import (
	"io/fs"
	"maps"
	"os"
	"slices"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/testdata"
)

// definition holds the parts of a CustomResourceDefinition that its objects depend on.
type definition struct {
	Spec struct {
		Versions []struct {
			Name   string
			Served bool
			Schema struct{ OpenAPIV3Schema schema }
		}
	}
}

// schema is the schema of one field.
type schema struct {
	Type                 string
	Properties           map[string]schema
	Items                *schema
	AdditionalProperties *schema
	Required             []string
}

// Objects written for an earlier release are still valid and keep all their fields. No version or field of the
// release's CustomResourceDefinitions was removed, changed its type or became required.
func TestDefinitionsOfReleases(t *testing.T) {
	for recorded, current := range map[string]string{
		"crd.yaml":                  "crd/endpoint.aether.io_serviceendpoints.yaml",
		"crd-federationpeers.yaml":  "components/federation/crd/federation.aether.io_federationpeers.yaml",
		"crd-importedservices.yaml": "components/federation/crd/federation.aether.io_importedservices.yaml",
	} {
		t.Run(recorded, func(t *testing.T) { checkDefinition(t, recorded, current) })
	}
}

// checkDefinition compares the current definition with its recorded copy in each release that has one.
func checkDefinition(t *testing.T, recorded, current string) {
	t.Helper()
	text, err := os.ReadFile(current)
	if err != nil {
		t.Fatal(err)
	}
	today := parseSchemas(t, text)
	releases, err := fs.Glob(testdata.Releases, "releases/*/"+recorded)
	if err != nil || len(releases) == 0 {
		t.Fatalf("%d definitions of releases: %v", len(releases), err)
	}
	for _, file := range releases {
		text, err := testdata.Releases.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for version, released := range parseSchemas(t, text) {
			now, ok := today[version]
			if !ok {
				t.Errorf("%s: version %s is not served any more", file, version)
				continue
			}
			wantCompatible(t, version, released, now)
		}
	}
}

// parseSchemas returns the schema of each version that a definition serves.
func parseSchemas(t *testing.T, text []byte) map[string]schema {
	t.Helper()
	var d definition
	if err := yaml.Unmarshal(text, &d); err != nil {
		t.Fatal(err)
	}
	served := map[string]schema{}
	for _, v := range d.Spec.Versions {
		if v.Served {
			served[v.Name] = v.Schema.OpenAPIV3Schema
		}
	}
	return served
}

// wantCompatible checks that a field and its subfields are compatible with the released schema.
func wantCompatible(t *testing.T, path string, released, now schema) {
	t.Helper()
	if now.Type != released.Type {
		t.Errorf("%s is of type %q, but was released as %q", path, now.Type, released.Type)
	}
	for _, name := range now.Required {
		if !slices.Contains(released.Required, name) {
			t.Errorf("%s.%s became required: objects without it were valid", path, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(released.Properties)) {
		field, ok := now.Properties[name]
		if !ok {
			t.Errorf("%s.%s is gone", path, name)
			continue
		}
		wantCompatible(t, path+"."+name, released.Properties[name], field)
	}
	for suffix, elements := range map[string][2]*schema{
		"[]": {released.Items, now.Items}, "{}": {released.AdditionalProperties, now.AdditionalProperties},
	} {
		if elements[0] != nil && elements[1] != nil {
			wantCompatible(t, path+suffix, *elements[0], *elements[1])
		}
	}
}
