package reference

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// generatedVariable matches a marked variable of an admission policy. The groups are the text before its value, and its name.
var generatedVariable = regexp.MustCompile(`(  - name: (\w+) # generated\n    expression: >-\n)(?:      .*\n)+`)

// renderPolicy returns a file of admission policies, with the current values of its generated variables.
func renderPolicy(t *testing.T, name string) string {
	t.Helper()
	values := renderKeyVariables()
	text := readText(t, repo.Path(name))
	if !generatedVariable.MatchString(text) {
		t.Fatalf("%s has no generated variable", name)
	}
	return generatedVariable.ReplaceAllStringFunc(text, func(variable string) string {
		groups := generatedVariable.FindStringSubmatch(variable)
		value, ok := values[groups[2]]
		if !ok {
			t.Fatalf("%s: the table of keys has no variable %s", name, groups[2])
		}
		return groups[1] + "      " + value + "\n"
	})
}

// renderKeyVariables returns the CEL expression of each generated variable.
func renderKeyVariables() map[string]string {
	var homes, commands, labelKeys, switches, listKeys []string
	for _, row := range annotation.ListKeys() {
		key := "'" + row.Key + "'"
		homes = append(homes, fmt.Sprintf("%s: '%s'", key, describeHome(row.Places)))
		if row.Command != "" {
			commands = append(commands, fmt.Sprintf("%s: '%s'", key, row.Command))
		}
		if row.IsList() {
			listKeys = append(listKeys, fmt.Sprintf("%s: '%s'", key, describeHome(row.Places)))
		}
		if annotation.IsLabelKey(row.Key) {
			labelKeys = append(labelKeys, key)
		}
		if annotation.IsLabelKey(row.Key) && !annotation.IsNamespaceKey(row.Key) {
			switches = append(switches, key)
		}
	}
	return map[string]string{
		"homes":     "{" + strings.Join(homes, ",\n      ") + "}",
		"commands":  "{" + strings.Join(commands, ", ") + "}",
		"labelKeys": "[" + strings.Join(labelKeys, ", ") + "]",
		"listKeys":  "{" + strings.Join(listKeys, ",\n      ") + "}",
		"switches":  "[" + strings.Join(switches, ", ") + "]",
	}
}

// describeHome names the objects that have these places. The policies search the result for a kind.
func describeHome(places annotation.Place) string {
	var objects []string
	if places&annotation.ServiceAnnotation != 0 {
		objects = append(objects, "the Service")
	}
	if places&annotation.PodAnnotation != 0 {
		objects = append(objects, "the pod template")
	}
	if places&(annotation.NamespaceAnnotation|annotation.NamespaceLabel) != 0 {
		objects = append(objects, "the Namespace")
	}
	return strings.Join(objects, " or ")
}
