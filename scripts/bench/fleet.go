package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
)

const (
	// podsPerService is the number of endpoints of each Service.
	podsPerService = 10
	// writers is the number of concurrent writes.
	writers = 16
)

// fleet is a range of numbered Services, whose pods are on nodes that do not exist. Nothing connects to the pods.
type fleet struct{ first, end int }

func fleetName(service int) string { return fmt.Sprintf("application-%d", service) }

// buildRecord returns the record of one pod of a Service, as its registrar writes it for a pod without a mesh name.
func buildRecord(service, replica int) *v1alpha1.ServiceEndpoint {
	i := service*podsPerService + replica
	name, id, uid := fleetName(service), fmt.Sprintf("%064x", i), fmt.Sprintf("00000000-0000-4000-8000-%012x", i)
	pod, nodeName := fmt.Sprintf("%s-7d9c5b8f6d-%05d", name, replica), fmt.Sprintf("node-%d", i%500)
	ip := v1alpha1.Address(netip.AddrFrom4([4]byte{10, 64, byte(i >> 8), byte(i)}).String())
	return &v1alpha1.ServiceEndpoint{
		APIVersion: v1alpha1.GroupVersion().String(), Kind: v1alpha1.Kind,
		Namespace: labeled, Name: pod + "-" + id[:12], UID: types.UID("1" + uid[1:]), CreationTimestamp: metav1.Now(),
		Labels:          map[string]string{v1alpha1.LabelService: name, v1alpha1.LabelNode: nodeName},
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod, UID: types.UID(uid)}},
		Spec: v1alpha1.ServiceEndpointSpec{
			UID: id + "-eth0", Generation: 1, ContainerID: id, SinceUnixNanos: int64(time.Hour),
			Service: name, ServiceAccount: name, TrustDomain: "aether.internal", IP: ip, Addresses: []v1alpha1.Address{ip}, Weight: 1,
			NodeName: nodeName, PodName: pod, PodUID: uid,
			Metadata: map[string]v1alpha1.MetadataValue{"aether.io/services-port": "target"},
		},
	}
}

// writeRecords writes the pods' records, which with usesServices announce that the pods use the mesh for Services.
// It writes to etcd, because the API server would spend minutes on validation. The API server serves them as usual.
func (f fleet) writeRecords(tb testing.TB, c *cluster, usesServices bool) {
	tb.Helper()
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: writers}}
	defer client.CloseIdleConnections()
	group, ctx := errgroup.WithContext(tb.Context())
	group.SetLimit(writers)
	for i := f.first * podsPerService; i < f.end*podsPerService; i++ {
		record := buildRecord(i/podsPerService, i%podsPerService)
		if usesServices {
			record.Spec.Generation++
			record.Spec.Metadata[annotation.KeyServices] = "true"
		}
		group.Go(func() error { return putRecord(ctx, client, c.Server.EtcdURL(), record) })
	}
	must(tb, group.Wait())
}

// putRecord writes a record through etcd's JSON gateway. Records must not share a transaction, because a watch of the
// API server needs a separate revision for each change.
func putRecord(ctx context.Context, client *http.Client, url string, record *v1alpha1.ServiceEndpoint) error {
	key := "/registry/" + v1alpha1.Group + "/serviceendpoints/" + record.Namespace + "/" + record.Name
	value, valueErr := json.Marshal(record)
	body, err := json.Marshal(map[string][]byte{"key": []byte(key), "value": value})
	if err := errors.Join(valueErr, err); err != nil {
		return fmt.Errorf("encode %s: %w", key, err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/v3/kv/put", bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("write to etcd: %w", err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return fmt.Errorf("write to etcd: %w", err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		return fmt.Errorf("write to etcd: %s: %s", resp.Status, text)
	}
	return nil
}

// addFleetRange gives the API server enough ClusterIPs for a fleet.
func (c *cluster) addFleetRange(tb testing.TB) {
	tb.Helper()
	_, err := c.Client.NetworkingV1().ServiceCIDRs().Create(tb.Context(), &networkingv1.ServiceCIDR{
		Name: "fleet", Spec: networkingv1.ServiceCIDRSpec{CIDRs: []string{"10.203.0.0/16"}},
	}, metav1.CreateOptions{})
	must(tb, err)
}

// createServices creates the Services and their EndpointSlices.
func (f fleet) createServices(tb testing.TB, c *cluster) {
	tb.Helper()
	group, ctx := errgroup.WithContext(tb.Context())
	group.SetLimit(writers)
	for service := f.first; service < f.end; service++ {
		group.Go(func() error {
			name := fleetName(service)
			if _, err := c.Client.CoreV1().Services(labeled).Create(ctx, &corev1.Service{
				Name: name,
				Spec: corev1.ServiceSpec{
					ClusterIP: fmt.Sprintf("10.203.%d.%d", 1+service/256, service%256),
					Selector:  map[string]string{"app": name}, Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080)},
				},
			}, metav1.CreateOptions{}); err != nil {
				return err
			}
			_, err := c.Client.DiscoveryV1().EndpointSlices(labeled).Create(ctx, buildSlice(service), metav1.CreateOptions{})
			return err
		})
	}
	must(tb, group.Wait())
}

func buildSlice(service int) *discoveryv1.EndpointSlice {
	name := fleetName(service)
	slice := &discoveryv1.EndpointSlice{
		Name: name + "-x7k2p", Labels: map[string]string{discoveryv1.LabelServiceName: name},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(8080))}},
	}
	for replica := range podsPerService {
		pod := buildRecord(service, replica).Spec
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{string(pod.IP)}, NodeName: &pod.NodeName,
			Conditions: discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)},
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: labeled, Name: pod.PodName, UID: types.UID(pod.PodUID)},
		})
	}
	return slice
}
