package main

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const namespace = "default"

// cluster is the API server and the signer. If a request to the API server fails, tb stops the run.
type cluster struct {
	*controlplane.ControlPlane

	tb testing.TB
}

func startCluster(tb testing.TB, registrar string) cluster {
	tb.Helper()
	c := cluster{controlplane.Start(tb, registrar, repo.Path("registrar/deploy")), tb}
	c.Server.InstallGatewayAPI(tb)
	return c
}

// addPod creates a Ready pod with a ServiceAccount.
func (c cluster) addPod(ctx context.Context, n *node.Node, spec node.PodSpec, account string) (*node.Pod, error) {
	added, err := n.AddPod(ctx, c.CreatePod(c.tb, spec, func(p *corev1.Pod) { p.Spec.ServiceAccountName = account }))
	if err == nil {
		c.SetReady(c.tb, added)
	}
	return added, err
}

func (c cluster) deletePodObject(ctx context.Context, name string) error {
	return c.Client.CoreV1().Pods(namespace).Delete(ctx, name, *metav1.NewDeleteOptions(0))
}

// changePolicy writes the step's route or rule, and records it.
func (c cluster) changePolicy(p *policies, s step) {
	begin := time.Now()
	if s.change == ruleChanges {
		c.AnnotateNamespace(c.tb, namespace, map[string]string{annotation.KeyAllowPrefix + s.service: s.rule.text})
		p.rules[s.service] = append(p.rules[s.service], version[rule]{s.rule, begin, time.Now()})
		return
	}
	object := controlplane.Route{Namespace: namespace, Name: routedService, Parent: controlplane.MeshRef(routedService, 8080)}
	if len(s.route.rules) == 0 {
		c.DeleteRoute(c.tb, object)
	} else {
		c.ApplyRoute(c.tb, object, s.route.rules...)
	}
	p.routes = append(p.routes, version[route]{s.route, begin, time.Now()})
}
