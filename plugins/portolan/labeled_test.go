package main

import (
	"maps"
	"os"
	"testing"

	"github.com/containernetworking/cni/pkg/types"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func (n *node) writeLabeled(text string) {
	n.t.Helper()
	if err := os.WriteFile(labeled.Path(n.stateDir), []byte(text), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// A pod of a labeled namespace joins if the registrar starts during its ADD.
func TestLabeledPodWaitsForRegistrar(t *testing.T) {
	t.Parallel()
	for _, use := range []labeled.Use{labeled.Services, labeled.Hostnames} {
		t.Run(string(use), func(t *testing.T) {
			t.Parallel()
			n, pod := newNodeWithout(t), newPod(t)
			n.writeLabeled(`{"shop": "` + string(use) + `"}`)
			added := make(chan error, 1)
			go func() {
				_, err := n.add(sandboxOf("c1", pod.Path, plain))
				added <- err
			}()
			wait.Until(t, "the pin and its note", func() bool { return len(added) > 0 || len(n.listFiles(n.netnsDir)) == 2 })
			cnitest.StartAt(t, n.socket, meshEveryPod())
			if err := <-added; err != nil {
				t.Fatal(err)
			}
			n.wantPinned("c1", pod)
			n.wantFiles(n.spoolDir)
		})
	}
}

// If no registrar starts, a labeled pod fails with code 11 and leaves nothing. Any other pod starts unmeshed, with a note.
func TestLabeledPodWithoutRegistrar(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		file, services string
		waits          bool
	}{
		"Services":                  {file: `{"shop": "services"}`, waits: true},
		"its own label":             {file: `{"shop/web-0": "services"}`, waits: true},
		"its own annotation":        {file: `{}`, services: "true", waits: true},
		"mesh hostnames":            {file: `{"shop": "hostnames"}`, services: "false", waits: true},
		"the file is damaged":       {file: `{"shop": "serv`, waits: true},
		"it opts out by annotation": {file: `{"shop": "services"}`, services: "false"},
		"it opts out by label":      {file: `{"shop": "services", "shop/web-0": ""}`},
		"another namespace":         {file: `{"blog": "services"}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, pod, annotations := newNodeWithout(t), newPod(t), maps.Clone(plain)
			if tt.services != "" {
				annotations[annotation.KeyServices] = tt.services
			}
			n.shortenTimeout()
			n.writeLabeled(tt.file)
			_, err := n.add(sandboxOf("c1", pod.Path, annotations))
			if tt.waits {
				wantCode(t, err, types.ErrTryAgainLater, "registrar is unavailable")
				n.wantNothing(pod)
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			n.wantFiles(n.netnsDir)
			n.wantFiles(n.spoolDir, "c1-eth0.unmeshed.json")
		})
	}
}
