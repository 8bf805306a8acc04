package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/client"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/plan"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// newcomerInterval is the time between two series of calls to pods that are starting.
const newcomerInterval = time.Second

// newcomers are the pods that start during one round's disruption. Each node gets one without an access rule, and one whose rule admits
// none of its callers. Their ServiceAccounts are new, so they need the signer. Their init containers call at the first moment.
type newcomers struct {
	*churner

	// targets are their Services.
	targets []model.Target
	// services and pods are manifests.
	services, pods string
}

// prepareNewcomers creates everything but the pods, and waits until the nodes know it.
func (c *churner) prepareNewcomers(ctx context.Context) (newcomers, error) {
	n := newcomers{churner: c}
	c.rounds++
	for _, rule := range []model.Value{model.Default, model.OnlyWeb} {
		name := fmt.Sprint("open-", c.rounds)
		var annotations entries
		if rule == model.OnlyWeb {
			name = fmt.Sprint("guarded-", c.rounds)
			annotations.add("inbound.aether.io/allow", "*="+webIdentity)
			c.history.BeginChange(model.Key{Kind: model.Rule, Subject: name}, rule, time.Time{})(time.Time{})
		}
		n.targets = append(n.targets, newServiceTarget(jobNamespace, name, name))
		n.services += renderAccount(jobNamespace, name) + renderService(jobNamespace, name, name, nil)
		n.pods += renderNewcomer(name, steadyNode, annotations) + renderNewcomer(name, disruptedNode, annotations)
	}
	err := c.cluster.apply(ctx, n.services)
	wait.Sleep(ctx, model.PodWindow)
	return n, err
}

// run creates the pods, calls them until they are Ready and isOver is closed, and deletes them.
func (n newcomers) run(ctx context.Context, disruption plan.Disruption, clients map[string][]client.Client, isOver <-chan struct{}) error {
	// A node that is cut off cannot know a new pod's address; see "When a node is late" in docs/reference/services.md.
	addressCallers := slices.DeleteFunc(slices.Clone(clients[jobNamespace]), func(c client.Client) bool {
		lacksRegistrar := disruption == plan.KillRegistrar || disruption == plan.RestartRegistrar
		return disruption == plan.StopAPIServer || lacksRegistrar && c.Caller.Node == formatNodeName(disruptedNode)
	})
	addressCallers = append(addressCallers, clients[hostnameNamespace][0]) // it has no label, and sends plaintext
	if err := n.cluster.apply(ctx, n.pods); err != nil {
		return err
	}
	err := await(ctx, func() error {
		wait.Sleep(ctx, newcomerInterval)
		for _, from := range clients[jobNamespace] {
			for _, target := range n.targets {
				n.record(from.Post(ctx, model.Request{Target: target, Port: model.HTTPPort, Path: "/"}))
			}
		}
		if ready := n.callPods(ctx, addressCallers); ready < len(n.targets)*nodes || !isClosed(isOver) {
			return fmt.Errorf("%d of the pods that were created during the disruption are Ready", ready)
		}
		return nil
	})
	if err != nil {
		return err
	}
	wait.Sleep(ctx, model.PodWindow)
	for _, from := range clients[jobNamespace] {
		n.callAllPorts(ctx, from, n.targets...)
	}
	n.callPods(ctx, clients[jobNamespace])
	wait.Sleep(ctx, model.ObservationDelay) // so that the end of the pods excuses none of the calls
	return n.remove(ctx)
}

// callPods calls each Ready pod at its address, and returns the number of those pods.
func (n newcomers) callPods(ctx context.Context, clients []client.Client) (ready int) {
	for _, target := range n.targets {
		for _, pod := range n.history.ListReadyPods(target.Service, time.Now()) {
			ready++
			for _, from := range clients {
				n.record(from.HoldSession(ctx, model.Request{Target: newPodTarget(jobNamespace, pod), Port: model.TCPPort}, 0, 1))
			}
		}
	}
	return ready
}

func (n newcomers) remove(ctx context.Context) error {
	if err := n.cluster.delete(ctx, n.pods+n.services); err != nil {
		return err
	}
	for _, target := range n.targets {
		if _, err := n.cluster.awaitPods(ctx, jobNamespace, selectLabel("app="+target.Service), 0); err != nil {
			return err
		}
	}
	n.report.countNames(len(n.targets) * (2 + nodes))
	return nil
}
