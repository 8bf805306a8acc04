package main

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/expect"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// listTargets returns the call targets of a service, with their rates. There are no gRPC streams, because without
// Kubernetes nothing tells a pod to close them before it is deleted.
func listTargets(service string) []string {
	host := service + ".aether.internal"
	return []string{
		"http://" + host + "?rate=10",
		"http://" + host + ":8080?rate=10",
		"http://" + host + ":9090?rate=10",
		"post://" + host + ":8080?rate=10",
		"post://" + host + ":9090?rate=10",
		"grpc://" + host + ":9090?rate=10",
		"tcp://" + host + ":5432?rate=10",
		"tcp://" + host + ":5432?rate=0.5&hold=3s",
	}
}

// listCalledAddresses returns the hostnames and ports that are called, directly or as a route's backend. Envoy has at
// most one cluster for each.
func listCalledAddresses() map[string]bool {
	called := map[string]bool{}
	for _, s := range listServices() {
		called["backend "+s.name] = true
		for _, target := range listTargets(s.name) {
			_, address, _ := strings.Cut(target, "://")
			address, _, _ = strings.Cut(address, "?")
			called[address] = true
		}
	}
	return called
}

// startCallers calls targets from a pod, until the process is stopped.
func startCallers(n *node.Node, from *node.Pod, name string, round int, targets ...string) (*node.Process, error) {
	args := append([]string{n.Binary("podserver"), "call", "-duration=24h"}, targets...)
	return from.Start(fmt.Sprintf("callers-%s-%d", name, round), args...)
}

// checkCalls checks the calls that the callers have printed.
func checkCalls(t expect.Timeline, printed string) (*expect.Report, error) {
	report := expect.NewReport(t)
	calls, err := parseCalls(printed)
	for _, c := range calls {
		report.Add(c)
	}
	return report, err
}

func parseCalls(printed string) (calls []answer.Call, err error) {
	for line := range strings.Lines(printed) {
		var c answer.Call
		if err := json.Unmarshal([]byte(line), &c); err != nil {
			return nil, fmt.Errorf("the callers printed %q: %w", line, err)
		}
		calls = append(calls, c)
	}
	return calls, nil
}
