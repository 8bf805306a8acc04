package status

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A pod that has left the mesh or waits for it keeps its attachment, but does not count as a pod in the mesh.
func TestPodsInMesh(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		pod  Attachment
		want int
	}{
		"labeled":               {Attachment{State: Attached, Unnamed: true, KubeServices: "on"}, 1},
		"only a mesh hostname":  {Attachment{State: Attached, KubeServices: "standby"}, 1},
		"without its label":     {Attachment{State: Attached, Unnamed: true, KubeServices: "standby"}, 0},
		"only an access rule":   {Attachment{State: Attached, Unnamed: true}, 0},
		"waiting for its start": {Attachment{State: "attaching", Unnamed: true, KubeServices: "on"}, 0},
		"deleted":               {Attachment{State: "leaving"}, 0},
	} {
		tt.pod.Problems = make([]Problem, 1)
		if got := (Document{Attachments: []Attachment{tt.pod}}).Summarize(); got.Pods != tt.want || got.PodsWithProblems != 1 {
			t.Errorf("%s: got %+v, want %d in the mesh and 1 with problems", name, got.Counts, tt.want)
		}
	}
}

// Each Envoy has its own name, and an old one's calls to a ClusterIP appear once under the Service.
func TestPrintEnvoys(t *testing.T) {
	t.Parallel()
	doc := Document{
		KubeServices: []KubeService{{Service: "shop/db", ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.7"), netip.MustParseAddr("fd00::7")}}},
		Envoy: []Envoy{
			{Node: "n1", Admin: "/run/old.sock", Draining: true, Left: []model.EnvoyUse{{Called: "10.96.0.7:5432", Count: 2}, {Called: "10.96.0.8:80", Count: 1}, {Called: "[fd00::7]:5432", Count: 1}}},
			{Node: "n1", Admin: "/run/new.sock"},
		},
	}
	var out strings.Builder
	doc.printEnvoys(&out)
	for _, want := range []string{"Envoy old (", "Envoy new (", "left: 3 calls to shop/db:5432, 1 call to 10.96.0.8:80"} {
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("want %q in\n%s", want, &out)
		}
	}
}
