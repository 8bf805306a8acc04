package kubectlplugin

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// queryRules asks for the access rules that f lacks. It queries every node with such a pod, because a single pod with
// a different rule makes calls fail.
func queryRules(ctx context.Context, s process.Streams, c *kubectl.Cluster, f *explain.Facts) {
	unknown := f.ListUnknownRules()
	if a := explain.Explain(*f); len(unknown) == 0 || !a.Unknown && !a.Denied && !a.CallsFailed && !f.HasLimits() { // the call may fail before it meets a rule
		return
	}
	var names, namespaces []string
	for _, pod := range unknown {
		namespace, _, _ := strings.Cut(pod.Pod, "/")
		names, namespaces = traffic.AddNames(names, pod.Node), traffic.AddNames(namespaces, namespace)
	}
	registrars, err := c.Registrars(ctx, names...)
	if err != nil {
		fmt.Fprintf(s.Err, "explained without the access rules of other nodes: %v\n", err)
		return
	}
	var nodes []kubectl.Node
	for _, name := range names {
		nodes = append(nodes, kubectl.Node{Name: name, Registrar: registrars[name]})
	}
	for i, r := range queryNodesWithProgress(ctx, nodes, func(node kubectl.Node) nodePods { return queryPods(ctx, c, node, namespaces) }) {
		if r.problem != "" {
			fmt.Fprintf(s.Err, "explained without the access rules of %s: %s\n", nodes[i].Name, r.problem)
			continue
		}
		f.LearnRules(nodes[i].Name, r.attachments)
	}
}

// nodePods holds a node's attachments, or the reason why they are not known.
type nodePods struct {
	attachments []status.Attachment
	problem     string
}

func queryPods(ctx context.Context, c *kubectl.Cluster, node kubectl.Node, namespaces []string) nodePods {
	if node.Registrar == "" {
		return nodePods{problem: "no registrar runs there"}
	}
	out, err := c.AskPodWithHints(ctx, node.Registrar, []string{"status", "-o", "json"}, "--pods-in="+strings.Join(namespaces, ","))
	var doc status.Document
	if json.Unmarshal([]byte(out), &doc) != nil { // err is also set if the registrar is merely not ready
		return nodePods{problem: describeSilence(ctx, c, node, err)}
	}
	return nodePods{attachments: doc.Attachments}
}
