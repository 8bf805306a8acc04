package status

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// NodeState says whether a node's registrar can add pods to the mesh.
type NodeState string

// The values of NodeState.
const (
	NodeReady    NodeState = "ready"
	NodeNotReady NodeState = "not ready"
	// NodeUnknown means that the registrar could not be queried, so the node's counts are unknown too.
	NodeUnknown NodeState = "unknown"
)

// Summary is a node's row in the status of a cluster. Unlike a Document, it does not grow with the number of services.
type Summary struct {
	Node    string    `json:"node"`
	State   NodeState `json:"state"`
	Version string    `json:"version,omitempty"`
	// Envoy lists the versions of the connected Envoys. There are several while an old Envoy has another one.
	Envoy []string `json:"envoy,omitempty"`
	// OldEnvoys is as in Document.
	OldEnvoys []OldEnvoy `json:"oldEnvoys,omitempty"`
	// ServicesPort is as in Document.
	ServicesPort string `json:"servicesPort,omitempty"`
	Counts
	// Problems lists the problems of the node itself.
	Problems []string `json:"problems,omitempty"`
}

// Counts holds the figures of a node or of a cluster.
type Counts struct {
	// Pods counts the pods in the mesh. PodsWithProblems also covers the pods outside the mesh.
	Pods             int `json:"pods"`
	PodsWithProblems int `json:"podsWithProblems"`
	Services         int `json:"services"`
	// KubeServices counts the Kubernetes Services that the mesh carries.
	KubeServices int `json:"kubernetesServices"`
}

// Summarize returns the node's row in the status of a cluster.
func (doc Document) Summarize() Summary {
	s := Summary{Node: doc.Node, State: NodeReady, Version: doc.Version, ServicesPort: string(doc.ServicesPort), Counts: doc.count(), Problems: doc.listNodeProblems()}
	if !doc.Ready {
		s.State = NodeNotReady
	}
	for _, e := range doc.Envoy {
		if version, ok := strings.CutPrefix(e.Agent, "envoy "); ok && !e.Other && !slices.Contains(s.Envoy, version) {
			s.Envoy = append(s.Envoy, version)
		}
	}
	slices.Sort(s.Envoy)
	s.OldEnvoys = doc.OldEnvoys
	return s
}

func (doc Document) count() Counts {
	c := Counts{Services: len(doc.Services)}
	pods, withProblems := map[string]bool{}, map[string]bool{} // a pod has an attachment for each of its networks
	for _, a := range doc.Attachments {
		// A pod also has an attachment while it waits to join, and after it has lost the label.
		if a.State == Attached && (!a.Unnamed || a.KubeServices == string(model.ServicesOn)) {
			pods[a.Namespace+"/"+a.Pod] = true
		}
		if len(a.Problems) > 0 || !a.Access.Problem.IsZero() {
			withProblems[a.Namespace+"/"+a.Pod] = true
		}
	}
	for _, o := range doc.Outside {
		withProblems[o.Namespace+"/"+o.Pod] = true
	}
	c.Pods, c.PodsWithProblems = len(pods), len(withProblems)
	for _, s := range doc.KubeServices {
		if s.Carried {
			c.KubeServices++
		}
	}
	return c
}

func (doc Document) listNodeProblems() []string {
	var problems []string
	add := func(prefix, message string) {
		if message != "" {
			problems = append(problems, prefix+message)
		}
	}
	add("", doc.Missing)
	add("", doc.SettingsProblem)
	add("registry: ", doc.Registry.Problem)
	add("Kubernetes Services: ", doc.KubeServicesProblem)
	add("", doc.RoutesProblem)
	add("telemetry: ", doc.TelemetryProblem)
	if !doc.DNS.Connected {
		add("mesh DNS is not connected: ", doc.DNS.Problem)
	}
	if n := len(doc.NACKs); n > 0 {
		add("Envoy rejects ", text.FormatCount(n, "resource"))
	}
	return problems
}

// Cluster is what `kubectl portolan status -o json` prints without a node. Field names are stable.
type Cluster struct {
	Nodes  []Summary `json:"nodes"`
	Totals Totals    `json:"totals"`
}

// Totals holds the figures of all nodes that responded.
type Totals struct {
	Nodes   int `json:"nodes"`
	Ready   int `json:"ready"`
	Unknown int `json:"unknown"`
	Counts
}

// NewCluster adds up the nodes' summaries.
func NewCluster(nodes []Summary) Cluster {
	t := Totals{Nodes: len(nodes)}
	for _, n := range nodes {
		if n.State == NodeReady {
			t.Ready++
		}
		if n.State == NodeUnknown {
			t.Unknown++
		}
		t.Pods, t.PodsWithProblems = t.Pods+n.Pods, t.PodsWithProblems+n.PodsWithProblems
		// Every node knows all services, unless it is still catching up.
		t.Services, t.KubeServices = max(t.Services, n.Services), max(t.KubeServices, n.KubeServices)
	}
	return Cluster{Nodes: nodes, Totals: t}
}

// Print writes the totals, followed by a table of the nodes.
func (c Cluster) Print(w io.Writer) error {
	out := bufio.NewWriter(w)
	c.Totals.print(out)
	c.printServicesPort(out)
	t := NewTable()
	t.AddRow(nil, "NODE", "STATE", "VERSION", "ENVOY", "PODS", "POD PROBLEMS", "SERVICES")
	for _, n := range c.Nodes {
		facts := []string{n.Version, cmp.Or(strings.Join(n.Envoy, ","), "none"), strconv.Itoa(n.Pods), strconv.Itoa(n.PodsWithProblems), strconv.Itoa(n.Services)}
		if n.State == NodeUnknown {
			facts = slices.Repeat([]string{"?"}, len(facts))
		}
		row := append([]string{n.Node, string(n.State)}, facts...)
		for i, message := range row {
			row[i] = text.OneLine(message)
		}
		notes := slices.Clone(n.Problems)
		for _, e := range n.OldEnvoys {
			notes = append(notes, e.Describe())
		}
		t.AddRow(notes, row...)
	}
	t.Print(out)
	return out.Flush()
}

// printServicesPort writes the value of services.port, and the nodes that have each value if they differ.
func (c Cluster) printServicesPort(w io.Writer) {
	nodes, stating := map[string][]string{}, 0
	for _, n := range c.Nodes {
		if n.ServicesPort != "" {
			nodes[n.ServicesPort] = append(nodes[n.ServicesPort], n.Node)
			stating++
		}
	}
	values := slices.Sorted(maps.Keys(nodes))
	if len(values) > 1 || stating < len(c.Nodes) {
		for i, value := range values {
			values[i] += " on " + text.JoinNames(nodes[value])
		}
	}
	if len(values) > 0 {
		printParagraph(w, "services.port: "+strings.Join(values, "; "))
	}
}

func (t Totals) print(w io.Writer) {
	if t.Unknown == t.Nodes {
		fmt.Fprint(w, DescribeIncomplete([]string{"no node can be queried"}))
		return
	}
	fmt.Fprintf(w, "%d of %s ready\n", t.Ready, text.FormatCount(t.Nodes, "node"))
	message := fmt.Sprintf("%s in the mesh, %s, %s carried", text.FormatCount(t.Pods, "pod"), text.FormatCount(t.Services, "service"), text.FormatCount(t.KubeServices, "Kubernetes Service"))
	if t.Unknown > 0 {
		message += ", not counting " + text.FormatCount(t.Unknown, "unknown node")
	}
	printParagraph(w, message)
	if t.PodsWithProblems > 0 {
		fmt.Fprintf(w, "%s with problems: see `check`\n", text.FormatCount(t.PodsWithProblems, "pod"))
	}
}
