package audit

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// Kubernetes reads exactly the complete rules from the manifests, whatever the names and the comments contain.
func TestPrintManifests(t *testing.T) {
	t.Parallel()
	const rule = "8080=mesh; 8080 POST /orders/*/refund=ns/ops/sa/cli; 9100=fd00::7/128; *=none"
	propose := func(namespace, service string, problems ...string) Proposal {
		return Proposal{
			Namespace: namespace, Service: service, Key: annotation.KeyAllowPrefix + service, Value: rule,
			Problems: problems, Warnings: []string{"one\n---\nkind: Pod\u2028two: x"},
		}
	}
	var text strings.Builder
	if err := PrintManifests(&text, []Proposal{
		propose("123", "a"),
		propose("down", "a", "no Envoy"),
		propose("on", "a"), propose("on", "b", "no Envoy"),
		{Namespace: "on", Service: "idle"},
		propose("on", "z"),
		{Namespace: "quiet", Service: "idle"},
	}); err != nil {
		t.Fatal(err)
	}
	got := map[string]map[string]string{}
	for documents := yaml.NewYAMLToJSONDecoder(strings.NewReader(text.String())); ; {
		var n corev1.Namespace
		if err := documents.Decode(&n); errors.Is(err, io.EOF) {
			break
		} else if err != nil || n.APIVersion != "v1" || n.Kind != "Namespace" {
			t.Fatalf("%v, %v in\n%s", n, err, &text)
		}
		got[n.Name] = n.Annotations
	}
	want := map[string]map[string]string{
		"123": {annotation.KeyAllowPrefix + "a": rule},
		"on":  {annotation.KeyAllowPrefix + "a": rule, annotation.KeyAllowPrefix + "z": rule},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s in\n%s", diff, &text)
	}
}
