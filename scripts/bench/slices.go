package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// fullSlice is the number of endpoints at which Kubernetes starts another EndpointSlice.
	fullSlice = 100
	// watchedChanges is the number of changes in one measurement.
	watchedChanges = 200
	// sliceChangeInterval gives the rate of the supported pod replacements, which change a slice four times each.
	sliceChangeInterval = time.Second / (4 * replacementRate)
)

// measureSlices measures what the registrars' watches of EndpointSlices cost the API server. Each change sends the
// whole slice to every node, as it does for kube-proxy.
func measureSlices(tb testing.TB, r *rig) (figures []measure.Figure) {
	tb.Helper()
	c := startControlPlane(tb, r)
	c.CreateNamespace(tb, labeled)
	for _, size := range []int{podsPerService, fullSlice} {
		slice := buildSlice(size)
		for service := range size/podsPerService - 1 {
			slice.Endpoints = append(slice.Endpoints, buildSlice(size+1+service).Endpoints...)
		}
		slice, err := c.Client.DiscoveryV1().EndpointSlices(labeled).Create(tb.Context(), slice, metav1.CreateOptions{})
		must(tb, err)
		c.changeSlice(tb, slice, 0) // warms the API server up
		alone, watched := c.changeSlice(tb, slice, 0), c.changeSlice(tb, slice, clusterWatchers)
		figures = append(figures, measure.Figure{
			OK: true, What: fmt.Sprintf("a change of an EndpointSlice with %d endpoints, %d watchers", size, clusterWatchers), Aim: "none",
			Measured: fmt.Sprintf("%.0f bytes and %d µs of the API server's CPU time for each watcher",
				watched.bytes, ((watched.server - alone.server) / clusterWatchers).Microseconds()),
			Compared: fmt.Sprintf("no watcher (%s)", measure.Millis(alone.server)),
		})
	}
	return figures
}

// changeSlice changes the readiness of one endpoint again and again, while this many simulated registrars watch.
func (c *cluster) changeSlice(tb testing.TB, slice *discoveryv1.EndpointSlice, watchers int) (cost changeCost) {
	tb.Helper()
	ctx, cancel := context.WithCancelCause(tb.Context())
	defer cancel(nil)
	peer := c.Server.PodAccount(tb, "portolan-system", "portolan-registrar", simulatedNode)
	clients := make([]*apiClient, watchers)
	for i := range clients {
		clients[i] = newAPIClient(tb, peer)
		must(tb, clients[i].watchSlices(ctx, slice.ResourceVersion, cancel))
		clients[i].received.Store(0)
	}
	ticker := time.NewTicker(sliceChangeInterval)
	defer ticker.Stop()
	before := readCPUTime(tb, c.Server.Pid())
	for range watchedChanges {
		<-ticker.C
		ready := slice.Endpoints[0].Conditions.Ready
		*ready = !*ready
		updated, err := c.Client.DiscoveryV1().EndpointSlices(labeled).Update(ctx, slice, metav1.UpdateOptions{})
		must(tb, err)
		*slice = *updated
	}
	for _, client := range clients {
		wait.Until(tb, "a watcher has every change", func() bool {
			must(tb, context.Cause(ctx))
			return client.events.Load() >= watchedChanges
		})
		cost.bytes += float64(client.received.Load()) / float64(watchedChanges*watchers)
	}
	cost.server = (readCPUTime(tb, c.Server.Pid()) - before) / watchedChanges
	return cost
}

// watchSlices watches the EndpointSlices as protobuf, in which each event follows its length. If the API server closes
// the watch, it calls fail.
func (c *apiClient) watchSlices(ctx context.Context, version string, fail func(error)) error {
	resp, err := c.sendRequest(ctx, apiRequest{ //nolint:bodyclose // closed by the goroutine
		method: http.MethodGet, uri: "/apis/discovery.k8s.io/v1/endpointslices?watch=true&resourceVersion=" + version,
		header: http.Header{"Accept": {runtime.ContentTypeProtobuf}},
	})
	if err != nil {
		return err
	}
	go func() {
		defer resp.Body.Close()
		for {
			var length uint32
			err := binary.Read(resp.Body, binary.BigEndian, &length)
			if err == nil {
				_, err = io.CopyN(io.Discard, resp.Body, int64(length))
			}
			if err != nil {
				fail(fmt.Errorf("a watch was closed: %w", err))
				return
			}
			c.events.Add(1)
		}
	}()
	return nil
}
