package resources

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// The addresses in a node's network namespace. The first two exist only with scripts/cmd/soak/testdata/heap.go.txt.
const (
	registrarURL = "http://127.0.0.1:16070"
	dnsURL       = "http://127.0.0.1:16071"
	metricsURL   = "http://127.0.0.1:15073/metrics"
)

// Meter measures one node, whose processes must never restart.
type Meter struct {
	lab     lab.Lab
	node    int
	objects dynamic.Interface
	// registrar, dns and envoy are process IDs.
	registrar, dns, envoy int
}

// NewMeter finds the mesh's processes on a node.
func NewMeter(l lab.Lab, nodeNumber int, objects dynamic.Interface) (m *Meter, err error) {
	m = &Meter{lab: l, node: nodeNumber, objects: objects}
	if m.registrar, err = l.Process(nodeNumber, "/usr/local/bin/registrar", "run"); err != nil {
		return nil, err
	}
	if m.dns, err = l.Process(nodeNumber, "/usr/local/bin/registrar", "dns"); err != nil {
		return nil, err
	}
	m.envoy, err = l.Process(nodeNumber, "/usr/local/bin/envoy")
	return m, err
}

// Measure takes a sample. It fails if one of the processes has exited, or if the API server is down.
func (m *Meter) Measure(ctx context.Context) (Sample, error) {
	s := Sample{Time: time.Now()}
	for _, measure := range []func(context.Context, *Sample) error{m.measureGoProcesses, m.measureEnvoy, m.countStored, m.countObjects} {
		if err := measure(ctx, &s); err != nil {
			return Sample{}, fmt.Errorf("measure node%d: %w", m.node, err)
		}
	}
	return s, nil
}

// SaveDetails writes what is needed to find a leak to a new directory: heap profiles, goroutines, metrics and statistics.
func (m *Meter) SaveDetails(ctx context.Context, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for file, url := range map[string]string{
		"registrar.heap": registrarURL + "/?profile=heap", "dns.heap": dnsURL + "/?profile=heap",
		"registrar.goroutines": registrarURL + "/?profile=goroutine", "metrics.txt": metricsURL, "envoy-stats.txt": "/stats",
		"envoy-config.json": "/config_dump",
	} {
		body, err := m.get(ctx, url)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, file), body, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// get requests a URL in the node, or a path of Envoy's admin interface.
func (m *Meter) get(ctx context.Context, url string) ([]byte, error) {
	if strings.HasPrefix(url, "/") {
		return m.lab.Get(ctx, m.node, lab.EnvoySocket, url)
	}
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return node.Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", m.registrar), network, address)
		},
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

func getJSON[T any](ctx context.Context, m *Meter, url string) (value T, err error) {
	body, err := m.get(ctx, url)
	if err != nil {
		return value, err
	}
	return value, json.Unmarshal(body, &value)
}

func (m *Meter) measureGoProcesses(ctx context.Context, s *Sample) error {
	for _, p := range []struct {
		name, url string
		pid       int
	}{{"Registrar", registrarURL, m.registrar}, {"Mesh DNS", dnsURL, m.dns}} {
		if err := countDescriptors(s, p.name, p.pid); err != nil {
			return err
		}
		usage, err := getJSON[struct{ Heap, Goroutines int }](ctx, m, p.url)
		if err != nil {
			return err
		}
		s.addMemory(p.name+": heap", usage.Heap)
		s.add(p.name+": goroutines", usage.Goroutines)
	}
	metrics, err := m.get(ctx, metricsURL)
	s.add("Metric series", strings.Count(string(metrics), "\n")-strings.Count("\n"+string(metrics), "\n#"))
	return err
}

func countDescriptors(s *Sample, process string, pid int) error {
	descriptors, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return fmt.Errorf("%s has exited: %w", process, err)
	}
	s.add(process+": file descriptors", len(descriptors))
	return nil
}

func (m *Meter) measureEnvoy(ctx context.Context, s *Sample) error {
	if err := countDescriptors(s, "Envoy", m.envoy); err != nil {
		return err
	}
	memory, err := getJSON[struct {
		Allocated int `json:"allocated,string"`
	}](ctx, m, "/memory")
	if err != nil {
		return err
	}
	s.addMemory("Envoy: heap", memory.Allocated)
	secrets, err := getJSON[struct{ Configs []json.RawMessage }](ctx, m, "/config_dump?resource=dynamic_active_secrets")
	if err != nil {
		return err
	}
	s.add("Envoy: secrets", len(secrets.Configs))
	stats, err := m.get(ctx, "/stats")
	if err != nil {
		return err
	}
	s.add("Envoy: statistics", strings.Count(string(stats), "\n"))
	for _, gauge := range []string{"cluster_manager.active_clusters", "listener_manager.total_listeners_active"} {
		_, rest, _ := strings.Cut(string(stats), "\n"+gauge+": ")
		var count int
		if _, err := fmt.Sscan(rest, &count); err != nil {
			return fmt.Errorf("read %s: %w", gauge, err)
		}
		kind, _, _ := strings.Cut(gauge, "_")
		s.add("Envoy: "+kind+"s", count)
	}
	return nil
}

// countObjects counts the kinds of objects that the mesh creates, except for events, which the API server expires.
func (m *Meter) countObjects(ctx context.Context, s *Sample) error {
	count := 0
	for resource, namespace := range map[schema.GroupVersionResource]string{
		{Group: "endpoint.aether.io", Version: "v1alpha1", Resource: "serviceendpoints"}:      "",
		{Group: "certificates.k8s.io", Version: "v1", Resource: "certificatesigningrequests"}: "",
		{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"}:                     lab.MeshNamespace,
		{Version: "v1", Resource: "configmaps"}:                                               lab.MeshNamespace,
		{Version: "v1", Resource: "secrets"}:                                                  lab.MeshNamespace,
	} {
		list, err := m.objects.Resource(resource).Namespace(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		count += len(list.Items)
	}
	s.add("API objects", count)
	return nil
}
