package top

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The table of pods starts with the busiest, and every table names a pod that overloads a node.
func TestPods(t *testing.T) {
	t.Parallel()
	readings := readShop(2)
	readings[0].Usage = []model.PodUsage{
		{Namespace: "shop", Pod: "web-1", Inbound: 3},
		{Namespace: "ops", Pod: "load-1", Requests: new(4200.0), Outbound: 512, Stalled: 1, Exceeds: []model.SharedResource{"cpu-time"}},
	}
	m := newMonitor(readShop(1), readings)
	compareLines(t, `
NAMESPACE  POD     NODE   REQUESTS/s  OUTBOUND  INBOUND  STALLED  EXCEEDS
ops        load-1  node1      4200.0       512        0        1  cpu-time
shop       web-1   node1           ?         0        3        0  -`, buildReport(t, m, Query{By: ByPod}).FormatTable())
	compareLines(t, `
POD    NODE   REQUESTS/s  OUTBOUND  INBOUND  STALLED  EXCEEDS
web-1  node1           ?         0        3        0  -`, buildReport(t, m, Query{By: ByPod, Namespace: "shop"}).FormatTable())
	compareLines(t, "pod ops/load-1 on node1 exceeds its share of cpu-time, with 4200.0 requests/s and 512 connections: run kubectl portolan check",
		buildReport(t, m, Query{Namespace: "shop"}).FormatWarnings())
}
