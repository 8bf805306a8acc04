package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// createService creates a Service whose port 80 leads to a pod's port 8080, and returns its URL. The port's name
// selects its protocol.
func (r *rig) createService(ctx context.Context, pod *corev1.Pod, portName string) (string, error) {
	service, err := r.client.CoreV1().Services(pod.Namespace).Create(ctx, &corev1.Service{
		Name: pod.Name,
		Spec: corev1.ServiceSpec{Selector: pod.Labels, Ports: []corev1.ServicePort{{Name: portName, Port: 80, TargetPort: intstr.FromInt32(8080)}}},
	}, metav1.CreateOptions{})
	if err != nil {
		return "", fmt.Errorf("create the Service %s: %w", pod.Name, err)
	}
	return "http://" + service.Spec.ClusterIP + "/", nil
}

// serviceCall is a request from a pod to a Service, over a new connection each time.
type serviceCall struct {
	client *http.Client
	url    string
}

// prepareCall creates the server's Service, and returns a call to it from a running client on this node.
func (r *rig) prepareCall(ctx context.Context, clientNode int, client, server *corev1.Pod) (serviceCall, error) {
	netns, _, err := r.findPod(ctx, clientNode, client)
	if err != nil {
		return serviceCall{}, err
	}
	if netns, err = r.lab.File(clientNode, netns); err != nil {
		return serviceCall{}, err
	}
	url, err := r.createService(ctx, server, "http")
	return serviceCall{url: url, client: &http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return node.Dial(ctx, netns, network, address)
		},
	}}}, err
}

// await repeats the call at this interval until it succeeds or, if succeeds is false, until it fails.
func (c serviceCall) await(ctx context.Context, pause time.Duration, succeeds bool) error {
	return pollUntil(ctx, pause, fmt.Sprintf("a request to %s whose success is %t", c.url, succeeds), func() (bool, error) {
		err := c.send(ctx)
		return (err == nil) == succeeds, err
	})
}

// send sends the request. It fails unless the response is from the mesh, because kube-proxy serves the Service too.
func (c serviceCall) send(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	var echo answer.Echo
	if err := json.NewDecoder(resp.Body).Decode(&echo); err != nil || echo.XFCC == "" {
		return errors.Join(errors.New("the request bypassed the mesh"), err)
	}
	return nil
}

// findPod returns the path of a running pod's network namespace on its node, and the pod's address.
func (r *rig) findPod(ctx context.Context, podNode int, pod *corev1.Pod) (netns string, ip netip.Addr, err error) {
	const namespaces = "/run/netns"
	if pod, err = r.client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{}); err != nil {
		return "", ip, err
	}
	if ip, err = netip.ParseAddr(pod.Status.PodIP); err != nil {
		return "", ip, err
	}
	dir, err := r.lab.File(podNode, namespaces)
	if err != nil {
		return "", ip, err
	}
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if hasAddress(filepath.Join(dir, entry.Name()), ip) {
			return filepath.Join(namespaces, entry.Name()), ip, nil
		}
	}
	return "", ip, errors.Join(fmt.Errorf("node%d has no pod %s", podNode, pod.Name), err)
}

// hasAddress reports whether a network namespace has this address. One that was deleted meanwhile has none.
func hasAddress(netns string, ip netip.Addr) bool {
	var addresses []net.Addr
	_ = ns.WithNetNSPath(netns, func(ns.NetNS) (err error) {
		addresses, err = net.InterfaceAddrs()
		return err
	})
	return slices.ContainsFunc(addresses, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr() == ip
	})
}
