package kubectlplugin

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// relistInterval is how long a list of the nodes is used while all of them respond. The list is larger than their readings.
const relistInterval = 30 * time.Second

// clusterReader takes the readings of top and of the console. It is not safe for concurrent use.
//
// It asks every node in every round, whatever the scope. A pod on any node can start to call a namespace, and only its own node
// counts the calls that never reach a server.
type clusterReader struct {
	cluster *kubectl.Cluster
	scope   reading.Scope
	// poller is nil if a round waits for all nodes. It must be replaced together with scope.
	poller *reading.Poller

	round int
	nodes []kubectl.Node
	// relistAt is when the nodes are listed again.
	relistAt time.Time
}

// read queries the registrars of all nodes. They all know the same services, so only one registrar is asked for
// them. The choice rotates each round, in case that registrar does not respond.
func (r *clusterReader) read(ctx context.Context) ([]reading.Reading, error) {
	isRelisted := !time.Now().Before(r.relistAt)
	if isRelisted {
		nodes, err := r.cluster.Nodes(ctx)
		if err != nil {
			return nil, err
		}
		r.nodes = nodes
	}
	withServices := ""
	if running := slices.DeleteFunc(slices.Clone(r.nodes), func(n kubectl.Node) bool { return n.Problem != "" }); len(running) > 0 {
		withServices = running[r.round%len(running)].Name
	}
	r.round++
	scope := r.scope // a query can outlast its round
	readings := r.queryNodes(ctx, func(node kubectl.Node) reading.Reading {
		out := readNode(ctx, r.cluster, node, scope, node.Name == withServices)
		out.Node = node.Name
		return out
	})
	if len(readings) == 0 || slices.ContainsFunc(readings, func(r reading.Reading) bool { return r.Time.IsZero() }) {
		r.relistAt = time.Time{} // a registrar may have been replaced
	} else if isRelisted { // a large cluster's round can take longer than the interval
		r.relistAt = time.Now().Add(relistInterval)
	}
	return readings, nil
}

func (r *clusterReader) queryNodes(ctx context.Context, ask func(kubectl.Node) reading.Reading) []reading.Reading {
	nodes := r.nodes
	if r.poller == nil {
		return queryNodesWithProgress(ctx, nodes, ask)
	}
	var names []string
	for _, node := range nodes {
		names = append(names, node.Name)
	}
	return r.poller.Read(ctx, names, func(i int) reading.Reading { return ask(nodes[i]) })
}

func newPoller() *reading.Poller { return &reading.Poller{Limit: maxConcurrentNodes} }

func readNode(ctx context.Context, c *kubectl.Cluster, node kubectl.Node, scope reading.Scope, services bool) reading.Reading {
	if node.Problem != "" {
		return reading.Reading{Problems: []string{node.Problem}}
	}
	var r reading.Reading
	command := []string{"console", "--node", "-o", "json", "--services=" + strconv.FormatBool(services)}
	text, err := c.AskPodWithHints(ctx, node.Registrar, command, "--gzip", "--namespaces="+strings.Join(scope, ","))
	if err == nil {
		err = json.Unmarshal([]byte(text), &r)
	}
	if err != nil {
		return reading.Reading{Problems: []string{describeSilence(ctx, c, node, err)}}
	}
	// The history of a node must have one scope, even if its registrar ignored the hint and is then upgraded or rolled back.
	return scope.Filter(r)
}
