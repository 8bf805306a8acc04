package reference

import (
	"cmp"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// renderAnnotations returns the page of annotations, from the table of keys and the comments of their constants.
func renderAnnotations(t *testing.T, page string) string {
	t.Helper()
	const file = "api/annotation/key.go"
	descriptions := parseSource(t, file).describeConstants(t, "Key")
	keys := list{}
	for _, row := range annotation.ListKeys() {
		description, defaultValue, _ := strings.Cut(descriptions[row.Key], " The default is ")
		if description == "" {
			t.Errorf("%s: %s needs a constant with a comment", file, row.Key)
		}
		name := row.Key
		if name == annotation.KeyMetadataPrefix {
			name += "<key>"
		} else if strings.HasPrefix(name, "component.") {
			name += "<name>_<component>"
		} else if strings.HasSuffix(name, "/") {
			name += "<service>"
		}
		defaultValue = cmp.Or(capitalize(strings.TrimSuffix(defaultValue, ".")), "None")
		keys[row.Key] = []string{"`" + name + "`", describePlaces(row.Places), defaultValue, description}
	}
	return keys.fillPage(t, page, "Key", "Set on", "Default", "Description")
}

// describePlaces names the objects on which the mesh reads a key. A name without a remark stands for an annotation.
func describePlaces(places annotation.Place) string {
	var objects []string
	for _, object := range []struct {
		name                  string
		asAnnotation, asLabel annotation.Place
	}{
		{"Pod", annotation.PodAnnotation, annotation.PodLabel},
		{"Namespace", annotation.NamespaceAnnotation, annotation.NamespaceLabel},
		{"Service", annotation.ServiceAnnotation, annotation.ServiceLabel},
	} {
		isAnnotation, isLabel := places&object.asAnnotation != 0, places&object.asLabel != 0
		switch {
		case isAnnotation && isLabel:
			objects = append(objects, object.name+" (annotation or label)")
		case isLabel:
			objects = append(objects, object.name+" (label)")
		case isAnnotation:
			objects = append(objects, object.name)
		}
	}
	return strings.Join(objects, ", ")
}
