package main

import (
	"os"
	"testing"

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

// If no registrar starts, every pod without a rule starts unmeshed. Its note says whether it asked for Services.
func TestLabeledPodWithoutRegistrar(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		file         string
		usesServices bool
	}{
		"Services":            {`{"shop": "services"}`, true},
		"its own label":       {`{"shop/web-0": "services"}`, true},
		"mesh hostnames":      {`{"shop": "hostnames"}`, false},
		"it opts out":         {`{"shop": "services", "shop/web-0": ""}`, false},
		"another namespace":   {`{"blog": "services"}`, false},
		"the file is damaged": {`{"shop": "serv`, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNodeWithout(t)
			n.shortenTimeout()
			n.writeLabeled(tt.file)
			n.mustAdd("c1", plain)
			n.wantFiles(n.netnsDir)
			if note := n.readNote(n.spoolDir, "c1-eth0.unmeshed.json"); note.GetUsesServices() != tt.usesServices {
				t.Errorf("the note is %v", note)
			}
		})
	}
}
