package console

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	pagetext "github.com/portolan-mesh/portolan/scripts/harness/page"
)

// readComponents returns the nth reading of four components that share a ServiceAccount. A Service selects s3, and a headless
// Service selects master. filer declares its port, and volume only listens on one.
func readComponents(n uint64) reading.Reading {
	r := reading.Reading{Node: "node1", Time: time.Unix(int64(10*n), 0), Access: map[string]status.Access{}}
	for name, number := range map[string]uint16{"s3": 8333, "master": 19333, "filer": 18888, "volume": 8080} {
		w := reading.Workload{Pod: "sw/" + name + "-0", ReportedName: "sw/fs_" + name, Names: []string{"sw/fs_" + name, "sw/fs"}}
		if name == "filer" {
			w.Ports = []uint16{number}
		}
		r.Workloads = append(r.Workloads, w)
		r.Access[w.Pod] = status.Access{Rule: access.Rule{{Port: number, Callers: access.Callers{Identities: []access.Identity{access.Identity("ns/sw/sa/" + name + "-user")}}}}}
	}
	newService := func(name, pod string, p reading.Port) reading.Service {
		p.Pods, p.Ready = 1, 1
		return reading.Service{Key: name, Ports: []reading.Port{p}, Pods: []reading.Pod{{Name: pod, Node: "node1", Ports: []reading.PodPort{{Number: p.Number, Target: p.Number}}}}}
	}
	r.Services = []reading.Service{
		newService("sw/gate", "sw/s3-0", reading.Port{Number: 8333, Protocol: "http"}),
		newService("sw/peers", "sw/master-0", reading.Port{Number: 19333, Protocol: "tcp", Headless: true}),
	}
	r.Calls = []traffic.Call{{Caller: "sw/app", Service: "sw/gate", Port: "8333", Protocol: "http", Results: map[string]uint64{"200": 10 * n}}}
	for caller, port := range map[string]string{"sw/fs_s3": "18888", "sw/fs_filer": "8080", "sw/fs_volume": "19333"} {
		r.Calls = append(r.Calls, traffic.Call{Caller: caller, Service: "sw/fs", Port: port, Protocol: "tcp", Open: 1})
	}
	if n == 1 {
		r.OpenByPod = []traffic.Call{{Service: "sw/volume-0", Port: "8080", Protocol: "tcp", Open: 1}}
	}
	r.Refusals = []traffic.Refusal{{Caller: "sw/fs", Service: "sw/fs_volume", Port: "8080", Reason: outcome.ReasonNotAllowed, Count: n}}
	return r
}

// Each component has a card with its own ports and rules, although their raw TCP calls count under one ServiceAccount.
func TestComponents(t *testing.T) {
	t.Parallel()
	s := newTestServer(readComponents(1), readComponents(2))
	_, body := getPage(t, s, "/")
	var cards []string
	for _, card := range regexp.MustCompile(`<text class="name".*?</a>`).FindAllString(body, -1) {
		cards = append(cards, pagetext.ExtractText(strings.NewReplacer("<title>", " ", "</title>", " ").Replace(card)))
	}
	want := []string{
		"app", "fs_filer 18888 tcp pod IP Who may call: ns/sw/sa/filer-user", "fs_master (peers) 19333 tcp 1/1 ready Who may call: ns/sw/sa/master-user",
		"fs_s3 (gate) 8333 http 1/1 ready Who may call: ns/sw/sa/s3-user", "fs_volume 8080 tcp pod IP Who may call: ns/sw/sa/volume-user",
	}
	if slices.Sort(cards); !slices.Equal(cards, want) || strings.Contains(body, "undeclared") {
		t.Errorf("the cards are\n%s\nwant\n%s", strings.Join(cards, "\n"), strings.Join(want, "\n"))
	}
	checkText(t, s, "/refused", "sw/fs_filer ns/sw/sa/fs sw/fs_volume:8080")
}

// The calls to a port that two components have stay under their ServiceAccount, and no component's port claims to be idle.
func TestComponentsWithSamePort(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		r := readComponents(n)
		r.Workloads = append(r.Workloads, reading.Workload{Pod: "sw/spare-0", ReportedName: "sw/fs_spare", Names: []string{"sw/fs_spare", "sw/fs"}, Ports: []uint16{19333}})
		return r
	}
	checkText(t, newTestServer(read(1), read(2)), "/", "sw/fs 19333 tcp pod IP 1 - 1 open", "sw/peers 19333 tcp 1/1 0 - -")
}
