package reference

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const valuesIntroduction = `<!-- make generate writes this page from registrar/deploy/chart/values.yaml. Do not edit it. -->

# Chart values

These are the values of the Helm chart. [Settings](settings.md) shows how to change them. Helm rejects unknown values.

| Value | Default | Description |
|---|---|---|
`

// renderValues returns the page of the chart's values. Each value must have a comment.
func renderValues(t *testing.T) string {
	t.Helper()
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(readText(t, repo.Path("registrar/deploy/chart/values.yaml"))), &document); err != nil {
		t.Fatal(err)
	}
	var values table
	addValues(t, &values, "", document.Content[0])
	return valuesIntroduction + values.String()
}

// addValues adds a row for each value in a mapping. A nested mapping in flow style is one value.
func addValues(t *testing.T, to *table, prefix string, mapping *yaml.Node) {
	t.Helper()
	for i := 0; i < len(mapping.Content); i += 2 {
		key, value := mapping.Content[i], mapping.Content[i+1]
		name := prefix + key.Value
		if value.Kind == yaml.MappingNode && value.Style != yaml.FlowStyle {
			addValues(t, to, name+".", value)
			continue
		}
		if key.HeadComment == "" {
			t.Errorf("values.yaml has no comment above %s", name)
		}
		text, err := yaml.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		to.addRow("`"+name+"`", "`"+strings.TrimSpace(string(text))+"`", strings.ReplaceAll(key.HeadComment, "# ", ""))
	}
}
