package cluster

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// prometheusAddress is in the control plane's network namespace.
const prometheusAddress = "127.0.0.1:9099"

const database = `
apiVersion: v1
kind: Pod
metadata:
  name: database
  annotations: {endpoint.aether.io/service: database, endpoint.aether.io/ports: "5432=tcp"}
spec:
  terminationGracePeriodSeconds: 2
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, --name=database, "tcp:5432"]}
---
`

// A Prometheus that discovers pods by their annotations sees the exact number of calls from each caller to each port,
// as counted at both ends, even after all registrars and Envoys were replaced.
func TestPrometheus(t *testing.T) {
	const namespace = "counted"
	c := newScenario(t, namespace)
	c.startPrometheus(t)
	c.apply(t, namespace, database+paymentsApp)
	clients, servers := c.awaitPods(t, namespace, "app=client", nodes), c.awaitPods(t, namespace, "app=payments", 2)
	c.awaitServing(t, namespace, "payments", 2)
	c.awaitServing(t, namespace, "database", 1)

	want := map[string]int{}
	// call sends requests and adds them to the expected counts.
	call := func(from *corev1.Pod, n int, code, arg string, counted ...string) {
		t.Helper()
		got := 0
		for text, count := range c.sendRequests(t, from, "-n", strconv.Itoa(n), arg).Answers {
			if text[:min(3, len(text))] == code {
				got += count
			}
		}
		if got != n {
			t.Fatalf("%s: %d of %d requests to %s got %s", from.Name, got, n, arg, code)
		}
		for _, key := range counted {
			want[key] += n
		}
	}
	// Send fewer calls the second time, because a counter reset is recognized by a smaller value.
	for _, times := range []int{2, 1} {
		const payments = "http://payments." + namespace + ".aether.internal"
		call(&clients[0], 30*times, "200", payments+"/", "source: shop to payments:8080 200", "destination: shop to payments:8080 200")
		call(&clients[1], 20*times, "200", payments+":9090/", "source: shop to payments:9090 200", "destination: shop to payments:9090 200")
		call(&servers[0], 10*times, "200", payments+":9090/", "source: payments to payments:9090 200", "destination: payments to payments:9090 200")
		call(&clients[0], 5*times, "503", payments+":7777/", "source: shop to : 503", "source: shop to payments."+namespace+".aether.internal:7777: no such port")
		for range 3 * times {
			var got answer.TCP
			if c.runPodserver(t, &clients[1], &got, "tcp", "database."+namespace+".aether.internal:5432", "hello"); got.Echo != "hello" {
				t.Fatalf("raw TCP: %+v", got)
			}
			want["source: shop to database:5432 -"]++
			want["destination: shop to database:5432 -"]++
		}
		wait.Within(t, waitTimeout, func() string { return cmp.Diff(want, countedCalls(t, namespace)) })
		if times == 1 {
			break
		}
		for _, daemons := range []string{"portolan-registrar", "portolan-dataplane"} {
			c.kubectl(t, "-n", meshNamespace, "rollout", "restart", "daemonset/"+daemons)
		}
		for _, daemons := range []string{"portolan-registrar", "portolan-dataplane"} {
			c.kubectl(t, "-n", meshNamespace, "rollout", "status", "--timeout=5m", "daemonset/"+daemons)
		}
		c.awaitPods(t, meshNamespace, dataplanes, nodes) // the rollout does not wait for the old ones
	}
	total := 0
	for _, n := range want {
		total += n
	}
	logChecked(t, "Prometheus has all %d calls, by caller, port and result, before and after a rollout", total)
}

// startPrometheus runs Prometheus until the test ends. Debian's build lacks Kubernetes discovery, so the test reads
// the pod annotations itself.
func (c *cluster) startPrometheus(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	pods, err := c.listPods(t.Context(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	config := "global: {scrape_interval: 1s}\nscrape_configs:\n"
	scraped := 0
	for i := range pods {
		if a := pods[i].Annotations; a["prometheus.io/scrape"] == "true" {
			address := net.JoinHostPort(pods[i].Status.PodIP, a["prometheus.io/port"])
			config += fmt.Sprintf("- {job_name: %q, metrics_path: %q, static_configs: [{targets: [%q]}]}\n", address, a["prometheus.io/path"], address)
			scraped++
		}
	}
	if scraped != nodes {
		t.Fatalf("%d pods have the annotations of Prometheus, want one on each node", scraped)
	}
	if err := os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	startProgram(t, filepath.Join(c.lab.Root, "bin/prometheus"), "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+prometheusAddress)
	wait.Within(t, waitTimeout, func() string {
		resp, err := http.Get("http://" + prometheusAddress + "/-/ready")
		if err != nil {
			return err.Error()
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return resp.Status
		}
		return ""
	})
}

// countedCalls returns how often Prometheus saw each call from a namespace.
func countedCalls(t *testing.T, namespace string) map[string]int {
	t.Helper()
	query := fmt.Sprintf(`{__name__=~"portolan_(requests|connections|refused_requests)_total", source_namespace=%q}[1h]`, namespace)
	resp, err := http.Get("http://" + prometheusAddress + "/api/v1/query?" + url.Values{"query": {query}}.Encode())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	var found struct {
		Data struct {
			Result []struct {
				Metric map[string]string
				Values [][2]any // time and value
			}
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&found); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v", query, resp.Status, err)
	}
	out := map[string]int{}
	for _, series := range found.Data.Result {
		m := series.Metric
		key := fmt.Sprintf("%s: %s to %s:%s %s", m["reporter"], m["source_service"], m["destination_service"], m["port"], m["code"])
		if m["reason"] != "" {
			key = fmt.Sprintf("%s: %s to %s: %s", m["reporter"], m["source_service"], m["dialled"], m["reason"])
		}
		last := 0
		for _, value := range series.Values {
			now, err := strconv.Atoi(fmt.Sprint(value[1]))
			if err != nil {
				t.Fatal(err)
			}
			if now < last { // the counter was reset
				last = 0
			}
			out[key] += now - last
			last = now
		}
	}
	return out
}
