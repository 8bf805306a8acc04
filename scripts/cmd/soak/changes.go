package main

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/plan"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// changer writes changes to the cluster, and records them in the history.
type changer struct {
	cluster cluster
	history *model.History
	report  *report
	// written has the values that were last written.
	written model.State
}

func findNamespace(service string) string {
	if service == model.Stock {
		return hostnameNamespace
	}
	return model.Shop
}

func (c *changer) applyChange(ctx context.Context, change plan.Change) error {
	c.report.countChange(change.String())
	c.written[change.Key] = change.Value
	if change.Kind == model.Fault {
		return c.applyFault(ctx, change)
	}
	finish := c.history.BeginChange(change.Key, change.Value, time.Now())
	defer func() { finish(time.Now()) }()
	applyOrDelete := c.cluster.apply
	if change.Value == model.Default {
		applyOrDelete = c.cluster.delete
	}
	switch change.Kind {
	case model.Label:
		return c.cluster.apply(ctx, renderChangingNamespace(change.Subject, c.written))
	case model.Rule, model.Limit:
		return c.cluster.apply(ctx, renderChangingNamespace(model.Shop, c.written))
	case model.Balancing, model.Affinity, model.SlowStart, model.Ejection:
		return c.cluster.apply(ctx, renderService(model.Shop, change.Subject, change.Subject, c.written))
	case model.Route:
		return applyOrDelete(ctx, renderRoute(model.Shop, change.Subject, model.Canary, change.Value))
	case model.Policy:
		return applyOrDelete(ctx, renderPolicy(model.Shop, change.Subject, change.Value))
	default:
		return c.cluster.apply(ctx, renderDeployment(findNamespace(change.Subject), change.Subject, c.written))
	}
}

// applyFault annotates a service's current pods, as `kubectl portolan fault` does.
func (c *changer) applyFault(ctx context.Context, change plan.Change) error {
	pods := c.cluster.client.CoreV1().Pods(model.Shop)
	list, err := pods.List(ctx, selectLabel("app="+change.Subject))
	if err != nil {
		return err
	}
	value := "null"
	if change.Value != model.Default {
		value = fmt.Sprintf(`"8080 from=%s abort=503 until=%s"`, guestIdentity, time.Now().Add(24*time.Hour).UTC().Format(time.RFC3339))
	}
	patch := `{"metadata": {"annotations": {"endpoint.aether.io/fault": ` + value + `}}}`
	for _, pod := range list.Items {
		finish := c.history.BeginChange(model.Key{Kind: model.Fault, Subject: pod.Name}, change.Value, time.Now())
		_, err := pods.Patch(ctx, pod.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		finish(time.Now())
		if err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	return nil
}

// awaitSettled waits until the rollouts have finished, and every change must have reached all callers.
func (c *changer) awaitSettled(ctx context.Context) error {
	for _, service := range []string{model.API, model.Canary, model.Stock} {
		revision, ports := formatVersionLabels(service, c.written)
		app := "app=" + service
		for _, selector := range []string{fmt.Sprintf("%s,revision=%s,ports=%s", app, revision, ports), app} {
			if _, err := c.cluster.awaitPods(ctx, findNamespace(service), selectLabel(selector), countReplicas(c.written.Get(model.Replicas, service))); err != nil {
				return err
			}
		}
	}
	wait.Sleep(ctx, model.ObservationDelay) // the history may still lack the last pod
	wait.Sleep(ctx, time.Until(c.history.FindSettleTime()))
	return ctx.Err()
}
