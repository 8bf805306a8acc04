package status

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Print writes the status as text.
func (doc Document) Print(w io.Writer) error {
	t := bufio.NewWriter(w)
	ready := "ready"
	if !doc.Ready {
		ready = "not ready: " + doc.Missing
	}
	printParagraph(t, fmt.Sprintf("node %s, version %s, %s", doc.Node, doc.Version, ready))
	if doc.Registry.SetAside != "" {
		printParagraph(t, "state was corrupt, kept at "+doc.Registry.SetAside)
	}
	if doc.Registry.Problem != "" {
		printParagraph(t, "registry: "+doc.Registry.Problem)
	}
	if doc.KubeServicesProblem != "" {
		printParagraph(t, "Kubernetes Services: "+doc.KubeServicesProblem)
	}
	if doc.RoutesProblem != "" {
		printParagraph(t, doc.RoutesProblem)
	}
	if doc.TelemetryProblem != "" {
		printParagraph(t, "telemetry: "+doc.TelemetryProblem)
	}
	if doc.ServicesPort != "" {
		printParagraph(t, "services.port: "+string(doc.ServicesPort))
	}
	if doc.SettingsProblem != "" {
		printParagraph(t, doc.SettingsProblem)
	}
	dns := "connected"
	if !doc.DNS.Connected {
		dns = "not connected: " + doc.DNS.Problem
	}
	printParagraph(t, fmt.Sprintf("mesh DNS: %d names, %d pods, %s", doc.DNS.Names, doc.DNS.Pods, dns))
	doc.printEnvoys(t)
	doc.printServices(t)
	doc.printKubeServices(t)
	doc.printRoutes(t)
	doc.printPods(t)
	for _, text := range model.ListMessages(slices.Concat(doc.Bypasses.ListWarnings(), DescribeUnreachable(doc.Unreachable))) {
		fmt.Fprintf(t, "\n%s\n", text) // not wrapped, so that the commands can be copied
	}
	doc.Federation.Print(t)
	for _, n := range doc.NACKs {
		fmt.Fprintln(t)
		printParagraph(t, fmt.Sprintf("NACK %s %s (%d times, last %s): %s", n.Kind, n.Name, n.Count, n.At.Format(time.RFC3339), n.Reason))
	}
	return t.Flush()
}

func (doc Document) printServices(w io.Writer) {
	t := NewTable()
	// The ports come last so that they do not shift other columns. A service may have 64 ports.
	t.AddRow(nil, "SERVICE", "NAME", "DEFAULT", "VIP", "PORTS (healthy/advertised)")
	for _, s := range doc.Services {
		ports := make([]string, 0, len(s.Ports))
		for _, p := range s.Ports {
			ports = append(ports, fmt.Sprintf("%d=%s %d/%d", p.Port, p.Protocol, p.Healthy, p.Advertised))
		}
		t.AddRow(model.ListMessages(slices.Concat(s.Conflicts, s.SharedIdentity)), s.Service, s.Name, fmt.Sprint(s.Default), cmp.Or(strings.Join(FormatAddresses(s.VIPs), ", "), "-"), strings.Join(ports, ", "))
	}
	t.Print(w)
	if len(doc.Services) == 0 {
		fmt.Fprintln(w, "(no service has a mesh hostname)")
	}
}

// FormatAddresses formats the valid addresses. A service may have none.
func FormatAddresses(addrs []netip.Addr) []string {
	var out []string
	for _, a := range addrs {
		if a.IsValid() {
			out = append(out, a.String())
		}
	}
	return out
}

// printPods prints a line for each pod, with the pod's access rule and problems below it.
func (doc Document) printPods(w io.Writer) {
	t := NewTable()
	withKube := slices.ContainsFunc(doc.Attachments, func(a Attachment) bool { return a.KubeServices != "" })
	withComponent := slices.ContainsFunc(doc.Attachments, func(a Attachment) bool { return a.Component != "" })
	addRow := func(notes []string, kube, component string, columns ...string) {
		if withComponent {
			columns = slices.Insert(columns, 1, cmp.Or(component, "-"))
		}
		if withKube {
			columns = slices.Insert(columns, len(columns)-1, cmp.Or(kube, "off"))
		}
		t.AddRow(notes, columns...)
	}
	addRow(nil, "KUBERNETES SERVICES", "COMPONENT", "POD", "SERVICE", "ADDRESS", "STATE", "LISTENING")
	for _, a := range doc.Attachments {
		ports := make([]string, 0, len(a.Ports))
		for _, p := range a.Ports {
			switch {
			case p.Listening && p.Loopback:
				ports = append(ports, fmt.Sprintf("%d (loopback)", p.Port))
			case p.Listening:
				ports = append(ports, fmt.Sprint(p.Port))
			}
		}
		listening := strings.Join(append([]string{strings.Join(ports, ",")}, a.Misbound...), "; ")
		notes := append(a.Access.formatNotes(), FormatProblems(a.Problems)...)
		if a.Listeners != "" && !slices.ContainsFunc(a.Problems, Problem.namesListeners) { // those are reported only after a delay
			notes = append(notes, "the application listens on "+a.Listeners)
		}
		addRow(notes, a.KubeServices, a.Component, a.Namespace+"/"+a.Pod, cmp.Or(a.Service, "-"), a.Addresses[0].String(), a.State, listening)
	}
	for _, o := range doc.Outside {
		addRow(FormatProblems(o.Problems), "", "", o.Namespace+"/"+o.Pod, "-", "-", "outside", "")
	}
	t.Print(w)
	if len(doc.Attachments) == 0 {
		fmt.Fprintln(w, "(no pod of this node is in the mesh)")
	}
}

// namesListeners reports whether the problem says on which ports the application listens.
func (p Problem) namesListeners() bool {
	return p.Reason == model.ReasonNotListening || p.Reason == model.ReasonTargetClosed
}

// FormatProblems formats each problem as "reason: message".
func FormatProblems(problems []Problem) []string {
	var all []string
	for _, p := range problems {
		all = append(all, p.Reason+": "+p.Message.String())
	}
	return all
}
