package lint

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/testdata"
)

func lintText(text string) Report {
	var l Linter
	l.addManifests("f", []byte(text))
	return l.Finish()
}

// wantMarked checks the findings against the comments "# error: text" and "# warning: text" on their lines. A comment
// can list several findings, separated by " | ".
func wantMarked(t *testing.T, manifest string, findings []Finding) {
	t.Helper()
	var want []Finding
	for i, line := range strings.Split(manifest, "\n") {
		if _, marks, ok := strings.Cut(strings.TrimSpace(line), " # "); ok {
			for mark := range strings.SplitSeq(marks, " | ") {
				severity, text, _ := strings.Cut(mark, ": ")
				want = append(want, Finding{Line: i + 1, Severity: Severity(severity), Message: model.Problem{Cause: text}})
			}
		}
	}
	if len(findings) != len(want) {
		t.Errorf("got %d findings, want %d", len(findings), len(want))
	}
	for i, got := range findings {
		if i >= len(want) || got.Line != want[i].Line || got.Severity != want[i].Severity || !strings.Contains(got.Describe(), want[i].Message.Cause) {
			t.Errorf("unexpected: %s", got)
		}
	}
}

// Each file in testdata has exactly the findings that its comments name, however an editor saves it.
func TestFindings(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		text := string(data)
		utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		for name, saved := range map[string]string{"plain": text, "CRLF and BOM": "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), "UTF-16": utf16} {
			t.Run(filepath.Base(file)+"/"+name, func(t *testing.T) { wantMarked(t, text, lintText(saved).Findings) })
		}
	}
}

// A value is rejected exactly if the CNI plugin rejects it, and with the same text.
func TestSameParser(t *testing.T) {
	t.Parallel()
	var cases []struct {
		Annotations map[string]string
		Error       string
	}
	if err := yaml.Unmarshal(testdata.Annotations, &cases); err != nil {
		t.Fatal(err)
	}
	for _, tt := range cases {
		if annotation.HasRule(tt.Annotations, false) {
			continue // the file does not describe access rules
		}
		manifest, err := yaml.Marshal(map[string]any{"kind": "Pod", "metadata": map[string]any{"annotations": tt.Annotations}})
		if err != nil {
			t.Fatal(err)
		}
		r := lintText(string(manifest))
		if got := fmt.Sprint(r.Findings); (r.Count(Error) > 0) != (tt.Error != "") || !strings.Contains(got, tt.Error) {
			t.Errorf("%v: got %s, want %q", tt.Annotations, got, tt.Error)
		}
	}
}

// A comment is an error in every list, wherever the mesh reads it, even if YAML has folded the entries into its line.
func TestCommentInList(t *testing.T) {
	t.Parallel()
	for _, row := range annotation.ListKeys() {
		key := row.Key
		if strings.HasSuffix(key, "/") {
			key += "db"
		}
		if strings.HasPrefix(key, "component.") {
			key += "_master"
		}
		for kind, at := range map[string]annotation.Place{"Pod": annotation.PodAnnotation, "Namespace": annotation.NamespaceAnnotation, "Service": annotation.ServiceAnnotation} {
			if !row.IsList() || row.Places&at == 0 {
				continue
			}
			r := lintText("kind: " + kind + "\nmetadata:\n  name: a\n  labels: {aether.io/services: 'false'}\n  annotations:\n    " + key + ": >-\n      # one per second\n      8080=1\n")
			if !slices.ContainsFunc(r.Findings, func(f Finding) bool {
				return f.Line == 6 && f.Severity == Error && strings.Contains(f.Describe(), "# one")
			}) {
				t.Errorf("%s on a %s: got %s", key, kind, r.Findings)
			}
		}
	}
}

// JSON has lines too, including the forms that are not YAML.
func TestJSON(t *testing.T) {
	t.Parallel()
	const stream = `{"kind": "ConfigMap", "data": {"smile": "\ud83d\ude00"}}
{
	"kind": "PodList",
	"items": [
		{"metadata": {"name": "a", "annotations": {
			"endpoint.aether.io\/ports": 8080
		}}}
	]
}`
	const want = `[f:6: error: Pod a: the value of endpoint.aether.io/ports is a number, and Kubernetes accepts only strings: write "8080"]`
	if r := lintText(stream); r.Objects != 2 || fmt.Sprint(r.Findings) != want {
		t.Errorf("got %+v", r)
	}
}

// aliasBomb expands to 9^12 values.
func aliasBomb() string {
	text := "a0: &a0 x\n"
	for i := 1; i <= 12; i++ {
		text += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*a%d,", i-1), 9))
	}
	return text
}

// A file that cannot be parsed is an error, and never passes.
func TestUnreadable(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ text, want string }{
		{"kind: Pod\nmetadata:\n\tname: a\n", "f:3: error: invalid YAML: "},
		{"kind: Pod\nmetadata:\n  name: {{ .Name }}", "f:3: error: invalid YAML: a key is not a string; if the file is a template, render it first"},
		{"{{- if .Values.on }}\nkind: Pod\n", "render it first"},
		{`{"kind": "Pod", "metadata": {`, "error: invalid YAML: "},
		{"\x00\x01", "error: invalid YAML: "},
		{"a: &a [*a]", "nested deeper than 200 levels"},
		{strings.Repeat(`{"a":`, 300) + "1" + strings.Repeat("}", 300), "nested deeper than 200 levels"},
		{aliasBomb(), "its aliases make it too large"},
	} {
		if got := lintText(tt.text).Findings; len(got) != 1 || !strings.Contains(got[0].String(), tt.want) {
			t.Errorf("%.40q: got %v, want %q", tt.text, got, tt.want)
		}
	}
	err := new(Linter).AddReader("big", io.LimitReader(zeros{}, 1<<40))
	if err == nil || !strings.Contains(err.Error(), "big is larger than 32 MiB") {
		t.Errorf("got %v for an endless file", err)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// The project's own manifests have no findings. The chart's templates are not YAML, and render the same objects.
func TestOwnManifests(t *testing.T) {
	t.Parallel()
	for dir, recursive := range map[string]bool{
		"testdata": true, "scripts/lab/coredns": true,
		"registrar/deploy": false, "registrar/deploy/components": true, "registrar/deploy/crd": true, "registrar/deploy/rbac": true,
	} {
		var l Linter
		if err := l.AddPath(repo.Path(dir), recursive); err != nil {
			t.Fatal(err)
		}
		if r := l.Finish(); r.Objects == 0 || len(r.Findings) > 0 {
			t.Errorf("%s: %+v", dir, r)
		}
	}
}

// The YAML examples in the documentation have no findings. A list of annotations is checked on a pod that serves the
// ports that the examples use.
func TestDocumentedExamples(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob(repo.Path("docs/*/*.md"))
	if err != nil {
		t.Fatal(err)
	}
	const pod = "kind: Pod\nspec: {containers: [{ports: [{containerPort: 8080}, {containerPort: 9090}, {containerPort: 5432}]}]}\n" +
		"metadata:\n  labels: {aether.io/managed: 'true'}\n  annotations:\n    "
	annotated := regexp.MustCompile(`^\S*aether\.io/`)
	meshed := 0
	for _, file := range append(pages, repo.Path("README.md")) {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range page.FindBlocks(string(data), "yaml", "") {
			if annotated.MatchString(text) {
				text = pod + strings.ReplaceAll(text, "\n", "\n    ")
			} else if !strings.Contains(text, "kind:") {
				continue // a fragment of another file
			}
			r := lintText(text)
			if meshed += r.Meshed; len(r.Findings) > 0 {
				t.Errorf("%s: %v in\n%s", filepath.Base(file), r.Findings, text)
			}
		}
	}
	if meshed == 0 {
		t.Error("the test found no example")
	}
}

// No input crashes the linter, and every finding is one line.
func FuzzLint(f *testing.F) {
	files, err := filepath.Glob("testdata/*.yaml")
	if err != nil {
		f.Fatal(err)
	}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		for document := range strings.SplitSeq(string(data), "---\n") {
			f.Add(document)
		}
	}
	f.Add(`{"kind": "List", "items": [{"kind": "Pod", "metadata": {"name": "a\nb", "labels": {"aether.io/managed": true}}}]} {"a": [null, 1]}`)
	f.Fuzz(func(t *testing.T, text string) {
		for _, finding := range lintText(text).Findings {
			if finding.Message.IsZero() || finding.Severity == "" || strings.Contains(finding.String(), "\n") {
				t.Errorf("%+v", finding)
			}
		}
	})
}

func TestHTTPPorts(t *testing.T) {
	t.Parallel()
	const manifest = `apiVersion: v1
kind: Namespace
metadata:
  name: shop
  annotations:
    config.aether.io/http-ports: "web,api:0" # error: "api:0" is not a Service or a port
    config.aether.io/http-port: web # error: write config.aether.io/http-ports
---
apiVersion: v1
kind: Service
metadata:
  name: web
  annotations:
    config.aether.io/http-ports: "80" # error: move it to the Namespace's annotations
---
apiVersion: v1
kind: Pod
metadata:
  name: web
  annotations:
    config.aether.io/http-ports: web # error: move it to the Namespace's annotations
spec: {containers: [{name: app}]}
`
	wantMarked(t, manifest, lintText(manifest).Findings)
}
