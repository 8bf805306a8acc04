package manifest_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/manifest"
)

func TestComponents(t *testing.T) {
	t.Parallel()
	type keys = map[string]string
	const name, component = "app.kubernetes.io/name", "app.kubernetes.io/component"
	for _, tt := range []struct {
		labels, annotations keys
		want                string
	}{
		{keys{name: "fs", component: "master"}, nil, "fs_master"},
		{keys{name: "fs"}, nil, ""},
		{keys{"app": "fs", component: "master"}, nil, ""},
		{keys{name: "fs-primary", component: "api"}, nil, "fs-primary_api"},
		{keys{name: "fs-primary", component: "api"}, keys{manifest.FlaggerAnnotation: "1"}, "fs-primary_api fs_api"},
	} {
		if got := manifest.ConvertPod(&corev1.Pod{Labels: tt.labels, Annotations: tt.annotations}).Components; strings.Join(got, " ") != tt.want {
			t.Errorf("%v: got %q, want %q", tt.labels, got, tt.want)
		}
	}
}
