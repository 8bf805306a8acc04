package status_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// A workload that holds an old Envoy has the name under which top shows it too.
func TestHoldersHaveComponents(t *testing.T) {
	t.Parallel()
	e := status.OldEnvoy{Holders: []status.Holder{
		{Namespace: "shop", Pod: "leader-0", Workload: "sts/leader", Caller: "shop/fs_master", Connections: 2},
		{Namespace: "shop", Pod: "web-1", Workload: "deploy/web", Caller: "shop/web", Connections: 1},
	}}
	if got, want := e.DescribeHolders(), "held by sts/leader (fs_master) in shop (2 connections) and deploy/web in shop (1 connection)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
