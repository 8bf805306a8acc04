package upgrade

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// Another node reaches a pod that is not Ready by the pod's name. That does not work with the registrars of the first
// two releases, and no version counts the pod as a service endpoint.
func TestUnreadyPodOnOtherNodes(t *testing.T) {
	current := filepath.Join(nodetest.Bin(t), "registrar")
	k := controlplane.Start(t, current, repo.Path("registrar/deploy"))
	n := nodetest.Start(t, node.Options{RegistrarFlags: k.NodeFlags(t)})
	k.AddPod(t, n, newServingPod("default", "db-0", nil), "db")
	k.SetReady(t, k.AddPod(t, n, newServingPod("default", "db-1", nil), "db"))

	// The current version runs first. Once it has seen the final records, the other versions start with them.
	for _, release := range append([]string{today}, listReleases(t)...) {
		wantByName := 1
		if isBeforeThird(release) {
			wantByName = 0
		}
		t.Run(cmp.Or(release, "current"), func(t *testing.T) {
			registrar, dir := current, filepath.Join("/run/node2", cmp.Or(release, "current"))
			if release != today {
				registrar = filepath.Join(nodetest.Bin(t), "releases", release, "registrar")
			}
			k.StartSecondNode(t, registrar, dir)
			nodetest.Eventually(t, waitTimeout, func() string {
				// A registrar without Envoy prints its status and exits with an error.
				out, runErr := exec.CommandContext(t.Context(), registrar, "status", "-o", "json", "--admin-socket="+filepath.Join(dir, "admin-socket")).Output()
				var status node.Status
				if err := json.Unmarshal(out, &status); err != nil {
					return errors.Join(runErr, err).Error()
				}
				for _, port := range []uint16{5432, 8080, 9090} {
					if service, byName := status.Healthy("default/db", port), status.Healthy("default/db-0.db", port); service != 1 || byName != wantByName {
						return fmt.Sprintf("port %d has %d pods in the service and %d by db-0's name, want 1 and %d", port, service, byName, wantByName)
					}
				}
				return ""
			})
		})
	}
}
