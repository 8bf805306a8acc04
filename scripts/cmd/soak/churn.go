package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/client"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// jobInterval is the time between the starts of two Jobs.
	jobInterval = 6 * time.Second
	// minJobs is the number of Jobs in each round. That many cover each variant of newJob.
	minJobs        = 6
	servicesPerJob = 3
)

// job is a Job with a ServiceAccount and Services, whose names are never used again.
type job struct {
	namespace, name string
	hasHostname     bool
	services        []model.Target
	// manifests has all objects, and names is their number without routes and policies.
	manifests string
	names     int
}

// newJob returns the Job with a number. Half of the Jobs have their own namespace, and each has another feature.
func newJob(number int) job {
	j := job{namespace: jobNamespace, name: fmt.Sprint("job-", number), names: 2 + servicesPerJob}
	if number%2 == 1 {
		j.namespace = j.name
		j.manifests = renderNamespace(j.name, entries{meshLabel}, nil)
		j.names++
	}
	j.manifests += renderAccount(j.namespace, j.name)
	for i := range servicesPerJob {
		name := fmt.Sprint(j.name, "-", i)
		j.services = append(j.services, newServiceTarget(j.namespace, name, j.name))
		j.manifests += renderService(j.namespace, name, j.name, nil)
	}
	var annotations entries
	switch number % 3 {
	case 0:
		j.manifests += renderRoute(j.namespace, j.name+"-0", j.name+"-1", model.Split)
	case 1:
		j.hasHostname = true
		annotations.add("endpoint.aether.io/ports", formatPorts(model.Default))
		if j.namespace == j.name {
			j.manifests += renderHostnameRoute(j.namespace, j.name)
		}
	default:
		j.manifests += renderPolicy(j.namespace, j.name, model.AllPods)
		annotations.add("inbound.aether.io/allow", "*=mesh")
		annotations.add("endpoint.aether.io/rate-limit", "8080 each=500")
	}
	node := steadyNode
	if number%5 == 4 {
		node = disruptedNode
	}
	j.manifests += renderJob(j.namespace, j.name, node, annotations)
	return j
}

// churner runs Jobs.
type churner struct {
	cluster cluster
	history *model.History
	report  *report
	record  func(model.Call)
	// started is the number of Jobs so far, and rounds the number of calls of prepareNewcomers.
	started, rounds int
}

// runJobs starts Jobs until done is closed, and waits until they are deleted. The clients are those of each namespace.
func (c *churner) runJobs(ctx context.Context, clients map[string][]client.Client, done <-chan struct{}) error {
	group, ctx := errgroup.WithContext(ctx)
	for count := 1; ; count++ {
		j := newJob(c.started)
		c.started++
		group.Go(func() error { return c.runJob(ctx, j, clients) })
		if !wait.Sleep(ctx, jobInterval) || count >= minJobs && isClosed(done) {
			return group.Wait()
		}
	}
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}

func (c *churner) runJob(ctx context.Context, j job, clients map[string][]client.Client) error {
	if err := c.cluster.apply(ctx, j.manifests); err != nil {
		return err
	}
	selector := selectLabel("app=" + j.name)
	pods, err := c.cluster.awaitPods(ctx, j.namespace, selector, 1)
	if err != nil {
		return err
	}
	own, err := c.cluster.newClient(&pods[0])
	if err != nil {
		return err
	}
	wait.Sleep(ctx, model.PodWindow)
	c.callAllPorts(ctx, own, listTargets(bystanderNamespace)[0], j.services[0])
	for _, from := range clients[jobNamespace] {
		c.callAllPorts(ctx, from, j.services...)
		c.callAllPorts(ctx, from, newPodTarget(j.namespace, model.Pod{Name: pods[0].Name, Service: j.name, IP: pods[0].Status.PodIP}))
	}
	if j.hasHostname {
		for _, from := range clients[hostnameNamespace] {
			c.callAllPorts(ctx, from, newHostnameTarget(j.namespace, j.name))
		}
	}
	wait.Sleep(ctx, model.ObservationDelay) // so that the end of the pod excuses none of the calls
	if err := c.uploadAndFinish(ctx, own, chooseElement(clients[jobNamespace]), &pods[0]); err != nil {
		return err
	}
	if err := c.cluster.delete(ctx, j.manifests); err != nil {
		return err
	}
	_, err = c.cluster.awaitPods(ctx, j.namespace, selector, 0)
	c.report.countNames(j.names)
	return err
}

func (c *churner) callAllPorts(ctx context.Context, from client.Client, targets ...model.Target) {
	for _, target := range targets {
		c.record(from.Post(ctx, model.Request{Target: target, Port: model.HTTPPort, Path: "/"}))
		c.record(from.HoldStream(ctx, model.Request{Target: target, Port: model.GRPCPort}, 0))
		c.record(from.HoldSession(ctx, model.Request{Target: target, Port: model.TCPPort}, 0, chooseSessionSize()))
	}
}

// uploadAndFinish lets a Job's pod exit as soon as it has closed an upload, which must still arrive whole.
func (c *churner) uploadAndFinish(ctx context.Context, own, receiver client.Client, pod *corev1.Pod) error {
	size := chooseNumber(maxStreamSize)
	awaitUpload, uploadErr := own.Upload(ctx, receiver, size)
	if err := c.finishPod(ctx, pod); err != nil {
		return err
	}
	if uploadErr == nil {
		uploadErr = awaitUpload()
	}
	if uploadErr != nil {
		c.report.failf("the upload of %d bytes from %s to %s: %v", size, pod.Name, receiver.Caller.Pod, uploadErr)
	}
	return nil
}

// finishPod makes a pod's server exit successfully, as a Job's process does when its work is done.
func (c *churner) finishPod(ctx context.Context, pod *corev1.Pod) error {
	if err := c.cluster.signalContainers(pod, unix.SIGTERM); err != nil {
		return err
	}
	return await(ctx, func() error {
		if len(c.history.ListReadyPods(pod.Labels["app"], time.Now())) > 0 {
			return fmt.Errorf("the pod %s has not finished", pod.Name)
		}
		return nil
	})
}

// awaitNamespacesGone waits until Kubernetes has removed the Jobs' namespaces.
func (c *churner) awaitNamespacesGone(ctx context.Context) error {
	return await(ctx, func() error {
		namespaces, err := c.cluster.client.CoreV1().Namespaces().List(ctx, selectLabel(""))
		if err != nil {
			return err
		}
		for _, namespace := range namespaces.Items {
			if strings.HasPrefix(namespace.Name, "job-") {
				return fmt.Errorf("the namespace %s still exists", namespace.Name)
			}
		}
		return nil
	})
}
