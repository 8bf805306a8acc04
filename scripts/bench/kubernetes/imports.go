package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	importedCount = 1000
	// settleDelay is how long after a change its writes are counted.
	settleDelay = 5 * time.Second
	// registrarStatus is the socket on which a node's registrar serves its status.
	registrarStatus = "/run/portolan/admin.sock"
)

// manyImports measures what it costs a cluster to import many services from another mesh for the first time, and to
// apply one change to them. The FederationPeer lists the services statically, because `make bench` already measures
// the session.
func manyImports(ctx context.Context, r *rig) ([]measure.Figure, error) {
	if err := r.installFederation(ctx); err != nil {
		return nil, err
	}
	ours, err := r.findProcesses(readerNode)
	if err != nil {
		return nil, err
	}
	before, err := r.importMemory(ctx, ours)
	if err != nil {
		return nil, err
	}
	roots, err := r.client.CoreV1().ConfigMaps(lab.MeshNamespace).Get(ctx, "portolan-roots", metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	var took time.Duration
	all, err := r.importWrites(ctx, func() error {
		begin := time.Now()
		if err := r.offerServices(ctx, roots.Data["roots.pem"], "HTTP"); err != nil {
			return err
		}
		defer func() { took = time.Since(begin) }()
		return pollUntil(ctx, 20*time.Millisecond, "the services of the other mesh", func() (bool, error) {
			count, err := r.countImports(ctx, readerNode)
			return count == importedCount, err
		})
	})
	if err != nil {
		return nil, err
	}
	after, err := r.importMemory(ctx, ours)
	if err != nil {
		return nil, err
	}
	one, err := r.importWrites(ctx, func() error { return r.offerServices(ctx, roots.Data["roots.pem"], "HTTP2") })
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("first catalog of another mesh, %d services with 4 ports", importedCount)
	return []measure.Figure{
		{
			OK: all == importedCount, What: what + ": its FederationPeer is written -> the other node's registrar has all",
			Measured: fmt.Sprintf("%s, with %.0f API writes", measure.Millis(took), all), Aim: "one write for each service",
		},
		{OK: one == 1, What: "a port of one of these services changes", Measured: fmt.Sprintf("%.0f API writes", one), Aim: "1"},
		{
			OK:       after.registrar <= 256<<20 && after.sessions <= 128<<20,
			What:     what + ": resident memory",
			Measured: fmt.Sprintf("registrar %d MB, process with the sessions %d MB", after.registrar>>20, after.sessions>>20),
			Compared: fmt.Sprintf("before (%d and %d MB)", before.registrar>>20, before.sessions>>20),
			Aim:      "not more than requested (256 and 128 MB)",
		},
	}, nil
}

// installFederation installs the federation component with one replica.
func (r *rig) installFederation(ctx context.Context) error {
	if err := r.ensureMesh(ctx); err != nil {
		return err
	}
	federated := r.lab
	federated.Manifests = "scripts/lab/deploy-federation"
	if err := federated.Install(ctx); err != nil {
		return fmt.Errorf("install the component federation: %w", err)
	}
	for _, args := range [][]string{
		{"scale", "--replicas=1", "deployment/portolan-federation"},
		{"rollout", "status", "--timeout=120s", "deployment/portolan-federation"},
		{"rollout", "status", "--timeout=120s", "daemonset/portolan-registrar"},
	} {
		if err := r.lab.Run(ctx, append([]string{r.lab.Script(), "kubectl", "-n", lab.MeshNamespace}, args...)...); err != nil {
			return err
		}
	}
	return nil
}

// importWrites returns how many ImportedServices are written for a change.
func (r *rig) importWrites(ctx context.Context, change func() error) (float64, error) {
	before, err := r.settledWrites(ctx)
	if err != nil {
		return 0, err
	}
	if err := change(); err != nil {
		return 0, err
	}
	if !wait.Sleep(ctx, settleDelay) {
		return 0, ctx.Err()
	}
	after, err := r.settledWrites(ctx)
	return after.minus(before)["apply "+v1alpha1.ServiceResource], err
}

// offerServices writes the FederationPeer with all services. application is the protocol of the first service's first
// port.
func (r *rig) offerServices(ctx context.Context, roots, application string) error {
	services := make([]string, importedCount)
	for i := range services {
		services[i] = offeredService(i, application)
		application = "HTTP"
	}
	peer, err := json.Marshal(map[string]any{
		"apiVersion": v1alpha1.GroupVersion().String(), "kind": v1alpha1.PeerKind, "metadata": map[string]any{"name": "mesh-b"},
		"spec": v1alpha1.FederationPeerSpec{
			TrustDomain: "mesh-b.example", Roots: roots, Addresses: []v1alpha1.Text{"203.0.113.20"}, Services: "[" + strings.Join(services, ",") + "]",
		},
	})
	if err != nil {
		return err
	}
	path := "/apis/" + v1alpha1.GroupVersion().String() + "/namespaces/" + lab.MeshNamespace + "/" + v1alpha1.PeerResource + "/mesh-b"
	return r.client.CoreV1().RESTClient().Patch(types.ApplyPatchType).AbsPath(path).Param("fieldManager", program).Param("force", "true").Body(peer).Do(ctx).Error()
}

// offeredService returns a service of the other mesh, with four ports.
func offeredService(i int, application string) string {
	name := fmt.Sprintf("service-%d.shop", i)
	var instances []string
	for port := 8080; port < 8084; port++ {
		instances = append(instances, fmt.Sprintf(`{"id":"p%d","protocol":"MTLS","metadata":{"SNI":"%[1]d.%s.c.mesh-b.example","PORT":"%[1]d","APP_PROTOCOL":%[3]q}}`, port, name, application))
		application = "HTTP"
	}
	return fmt.Sprintf(`{"name":%q,"fqdn":"%[1]s.mesh-b.example","sans":["spiffe://mesh-b.example/ns/shop/sa/a"],"endpoints":[{"address":"203.0.113.20","port":15443}],"instances":[%s]}`,
		name, strings.Join(instances, ","))
}

// countImports returns how many services of other meshes a node's registrar has.
func (r *rig) countImports(ctx context.Context, node int) (int, error) {
	text, err := r.lab.Get(ctx, node, registrarStatus, "/status")
	if err != nil {
		return 0, err
	}
	var status struct {
		Federation struct {
			Peers []struct {
				Imported int `json:"imported"`
			} `json:"peers"`
		} `json:"federation"`
	}
	if err := json.Unmarshal(text, &status); err != nil || len(status.Federation.Peers) == 0 {
		return 0, err
	}
	return status.Federation.Peers[0].Imported, nil
}

// importMemory is the resident memory of the processes that hold imports, in bytes.
type importMemory struct{ registrar, sessions int64 }

func (r *rig) importMemory(ctx context.Context, p processes) (m importMemory, err error) {
	if m.registrar, err = measure.ResidentMemory(p["registrar"]); err != nil {
		return m, err
	}
	pods, err := r.client.CoreV1().Pods(lab.MeshNamespace).List(ctx, metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=portolan-federation"})
	if err != nil {
		return m, err
	}
	for i := range pods.Items {
		if pods.Items[i].DeletionTimestamp == nil {
			m.sessions, err = reportedMemory(ctx, pods.Items[i].Status.PodIP)
			return m, err
		}
	}
	return m, errors.New("no process has the sessions")
}

// memoryLine matches a process's resident memory in its metrics.
var memoryLine = regexp.MustCompile(`(?m)^process_resident_memory_bytes ([0-9.e+]+)$`)

// reportedMemory returns the resident memory that a mesh pod reports in its metrics. Its process cannot be found in a
// node's network namespace.
func reportedMemory(ctx context.Context, pod string) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+pod+":15073/metrics", http.NoBody)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	found := memoryLine.FindSubmatch(text)
	if found == nil {
		return 0, fmt.Errorf("the metrics of %s lack the resident memory", pod)
	}
	bytes, err := strconv.ParseFloat(string(found[1]), 64)
	return int64(bytes), err
}
