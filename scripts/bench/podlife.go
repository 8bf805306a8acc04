package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// sampleService is the service of the recorded pod. Its name is as long as those of its copies.
	sampleService = "application-real"
	// simulatedNode is the node of the copies. Its name is as long as the real node's.
	simulatedNode = "portolan-peer"
)

// podLife is what a real registrar writes for one pod, from ADD to DEL.
type podLife struct {
	writes []apiRequest
	// healthy is the pod's object as the API server stores it while the pod serves.
	healthy v1alpha1.ServiceEndpoint
}

// addServingPod adds a pod with an HTTP port and a gRPC port. Like a real application, it listens only after its ADD,
// and becomes Ready after that.
func (c *cluster) addServingPod(tb testing.TB, service, name string) (*node.Pod, v1alpha1.ServiceEndpoint) {
	tb.Helper()
	p := c.AddPod(tb, c.node, node.PodSpec{Namespace: labeled, Name: name, Annotations: map[string]string{
		"endpoint.aether.io/service": service, "endpoint.aether.io/ports": "8080,9090=h2",
	}}, "")
	c.awaitRecord(tb, name, v1alpha1.Unhealthy)
	listenIn(tb, p, 8080)
	listenIn(tb, p, 9090)
	// Nothing shows when the registrar has seen the ports of an unready pod. It polls a new pod several times a second.
	time.Sleep(time.Second)
	c.SetReady(tb, p)
	return p, c.awaitRecord(tb, name, v1alpha1.Healthy)
}

// listRecords lists at most ten ServiceEndpoints.
func (c *cluster) listRecords(tb testing.TB) (list v1alpha1.ServiceEndpointList) {
	tb.Helper()
	text, err := c.Client.CoreV1().RESTClient().Get().AbsPath("/apis", v1alpha1.Group, v1alpha1.Version, v1alpha1.Resource).
		Param("limit", "10").DoRaw(tb.Context())
	must(tb, err)
	must(tb, json.Unmarshal(text, &list))
	return list
}

// awaitRecord waits until all ports of a pod have this health at the API server.
func (c *cluster) awaitRecord(tb testing.TB, pod string, health v1alpha1.Health) (found v1alpha1.ServiceEndpoint) {
	tb.Helper()
	wait.Until(tb, fmt.Sprintf("%s is %s", pod, health), func() bool {
		return slices.ContainsFunc(c.listRecords(tb).Items, func(object v1alpha1.ServiceEndpoint) bool {
			found = object
			return object.Spec.PodName == pod && object.Spec.Health == health && len(object.Spec.PortHealth) == 0
		})
	})
	return found
}

// recordPodLife starts and terminates a real pod, and also returns the registrar's list request.
func (c *cluster) recordPodLife(tb testing.TB, recorder *apiRecorder) (life podLife, list apiRequest) {
	tb.Helper()
	p, healthy := c.addServingPod(tb, sampleService, sampleService+"-7d9c5b8f6d-x7k2p")
	must(tb, c.Client.CoreV1().Pods(labeled).Delete(tb.Context(), p.Spec.Name, metav1.DeleteOptions{}))
	c.awaitRecord(tb, p.Spec.Name, v1alpha1.Draining)
	c.DeletePod(tb, p)
	wait.Until(tb, "the pod's object is deleted", func() bool { return len(c.listRecords(tb).Items) == 0 })
	life.healthy = healthy
	life.healthy.ResourceVersion = "" // etcd does not store it
	list, life.writes = recorder.takeRequests()
	return life, list
}

// renameTo returns a replacer that turns the recorded pod into the i-th copy, whose object has this UID.
func (l podLife) renameTo(i int, objectUID string) *strings.Replacer {
	spec, service := l.healthy.Spec, fmt.Sprintf("application-%04d", i%clusterServices)
	id := fmt.Sprintf("%012x%052x", i, i)
	pairs := []string{
		spec.PodName, fmt.Sprintf("%s-7d9c5b8f6d-%05d", service, i), sampleService, service, sandbox.Hostname, simulatedNode,
		spec.ContainerID, id, spec.ContainerID[:12], id[:12],
		spec.PodUID, fmt.Sprintf("00000000-0000-4000-8000-%012x", i), string(l.healthy.UID), objectUID,
	}
	for _, old := range spec.Addresses {
		addr := netip.AddrFrom4([4]byte{10, 64, byte(i >> 8), byte(i)}).String()
		if strings.Contains(string(old), ":") {
			addr = fmt.Sprintf("fd00:64::1:%x", i)
		}
		pairs = append(pairs, `"`+string(old)+`"`, `"`+addr+`"`)
	}
	return strings.NewReplacer(pairs...)
}

// storeCopies writes the objects of serving pods to etcd.
func (l podLife) storeCopies(tb testing.TB, c *cluster, count int) {
	tb.Helper()
	text, err := json.Marshal(l.healthy)
	must(tb, err)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: writers}}
	defer client.CloseIdleConnections()
	group, ctx := errgroup.WithContext(tb.Context())
	group.SetLimit(writers)
	for i := range count {
		var object v1alpha1.ServiceEndpoint
		must(tb, json.Unmarshal([]byte(l.renameTo(i, fmt.Sprintf("10000000-0000-4000-8000-%012x", i)).Replace(string(text))), &object))
		group.Go(func() error { return putRecord(ctx, client, c.Server.EtcdURL(), &object) })
	}
	must(tb, group.Wait())
}

// replayWrites repeats the writes for the i-th copy, each at a tick.
func (l podLife) replayWrites(ctx context.Context, client *apiClient, i int, ticks <-chan time.Time) error {
	var object metav1.PartialObjectMetadata
	for _, write := range l.writes {
		<-ticks
		rename := l.renameTo(i, string(object.UID))
		write.uri, write.body = rename.Replace(write.uri), rename.Replace(write.body)
		resp, err := client.sendRequest(ctx, write)
		if err != nil {
			return err
		}
		err = json.NewDecoder(resp.Body).Decode(&object)
		_ = resp.Body.Close()
		if err != nil {
			return fmt.Errorf("read the response to %s %s: %w", write.method, write.uri, err)
		}
	}
	return nil
}
