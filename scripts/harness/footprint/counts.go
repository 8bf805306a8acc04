// Package footprint counts the resources of a node (package node): file descriptors, mounts, processes, links,
// files, records and Envoy resources. After all pods are deleted, a count that is higher than before they were
// added indicates a leak:
//
//	before, err := footprint.Measure(ctx, n)
//	err = before.SampleGoroutines(ctx, n)
//	...
//	now, err := footprint.Measure(ctx, n)
//	leaks := now.More(before)
package footprint

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containernetworking/plugins/pkg/netlinksafe"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	goroutinesMetric = "go_goroutines"
	// goroutineSamples is how many more measurements SampleGoroutines takes.
	goroutineSamples = 8
)

// Counts maps each kind of resource to its count.
type Counts map[string]int

// Measure counts everything that pods may leak.
func Measure(ctx context.Context, n *node.Node) (Counts, error) {
	c := Counts{}
	for _, count := range []func(context.Context, *node.Node) error{c.countKernelObjects, c.countFiles, c.countRegistrarState, c.countDNSState, c.countEnvoyResources} {
		if err := count(ctx, n); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// SampleGoroutines raises a baseline's number of goroutines to the highest of several measurements. That number includes
// the goroutines that serve the measurement itself, so one sample may be lower than nearly all later ones.
func (c Counts) SampleGoroutines(ctx context.Context, n *node.Node) error {
	for range goroutineSamples {
		sample, err := Measure(ctx, n)
		if err != nil {
			return err
		}
		c[goroutinesMetric] = max(c[goroutinesMetric], sample[goroutinesMetric])
	}
	return nil
}

// countKernelObjects counts the file descriptors and mounts of the node's processes, as well as processes, links
// and nftables tables. The links also reveal leaked network namespaces: see TestChurn in scripts/test/node.
func (c Counts) countKernelObjects(ctx context.Context, n *node.Node) error {
	for name, p := range map[string]*node.Process{"Envoy": n.Envoy, "registrar run": n.Registrar, "registrar dns": n.DNS} {
		fds, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.Pid()))
		if err != nil {
			return err
		}
		c["descriptors of "+name] = len(fds)
		mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", p.Pid()))
		if err != nil {
			return err
		}
		c["mounts that "+name+" sees"] = strings.Count(string(mounts), "\n")
	}
	processes, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return err
	}
	c["processes"] = len(processes)
	links, err := netlinksafe.LinkList() // pods may be added or deleted concurrently
	if err != nil {
		return err
	}
	c["links"] = len(links)
	tables, err := exec.CommandContext(ctx, "nft", "list", "tables").Output()
	if err != nil {
		return err
	}
	c["nftables tables of the node"] = strings.Count(string(tables), "\n")
	return nil
}

// countFiles counts files: pins and notes, the spool, keys, leases, libcni's cache.
func (c Counts) countFiles(context.Context, *node.Node) error {
	for _, dir := range []string{
		"/run/netns", "/run/portolan/netns", "/run/portolan/spool", "/var/lib/portolan/ca/svids",
		"/var/lib/cni/networks/pods", "/var/lib/cni/results",
	} {
		entries, err := os.ReadDir(dir)
		if err != nil && !os.IsNotExist(err) {
			return err
		}
		c["files in "+dir] = len(entries)
		// host-local keeps a file with the last address.
		if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), "last_reserved_ip") }) {
			c["files in "+dir] = 0
			for _, e := range entries {
				if !strings.HasPrefix(e.Name(), "last_reserved_ip") && e.Name() != "lock" {
					c["files in "+dir]++
				}
			}
		}
	}
	return nil
}

// countRegistrarState counts records, resources and goroutines.
func (c Counts) countRegistrarState(ctx context.Context, n *node.Node) error {
	status, err := n.RegistrarStatus(ctx)
	if err != nil {
		return err
	}
	c["attachments"] = len(status.Attachments)
	c["rejected resources"] = len(status.NACKs)
	metrics, err := n.Metrics(ctx)
	if err != nil {
		return err
	}
	return c.Gauges(metrics, goroutinesMetric, "portolan_xds_resources", "portolan_xds_subscriptions", "portolan_xds_pending_resources",
		"portolan_xds_streams", "portolan_registry_endpoints", "portolan_registry_unsaved", "portolan_services", "portolan_unknown_names")
}

// countDNSState counts names, pods and goroutines of `registrar dns`.
func (c Counts) countDNSState(ctx context.Context, n *node.Node) error {
	metrics, err := n.DNSMetrics(ctx)
	if err != nil {
		return err
	}
	return c.Gauges(metrics, "portolan_dns_names", "portolan_dns_pods", "portolan_dns_pods_serving", "portolan_dns_pods_captured")
}

// Gauges adds every series of the named metrics, given in Prometheus text format.
func (c Counts) Gauges(metrics string, names ...string) error {
	for line := range strings.Lines(metrics) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, _, _ := strings.Cut(series, "{")
		if !slices.Contains(names, name) {
			continue
		}
		number, err := strconv.ParseFloat(value, 64)
		if err != nil {
			return fmt.Errorf("metric %s: %w", series, err)
		}
		c[series] = int(number)
	}
	return nil
}

// countEnvoyResources counts listeners, clusters and secrets.
func (c Counts) countEnvoyResources(ctx context.Context, n *node.Node) error {
	stats, err := n.EnvoyAdmin(ctx, "/stats?filter=^(listener_manager.total_listeners_|cluster_manager.(active|warming)_clusters)")
	if err != nil {
		return err
	}
	for line := range strings.Lines(stats) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		if c["Envoy's "+name], err = strconv.Atoi(value); err != nil {
			return fmt.Errorf("read the number of %s: %w", name, err)
		}
	}
	for _, which := range []string{"dynamic_active_secrets", "dynamic_warming_secrets"} {
		dump, err := n.EnvoyAdmin(ctx, "/config_dump?resource="+which)
		if err != nil {
			return err
		}
		var secrets struct {
			Configs []json.RawMessage `json:"configs"`
		}
		if err := json.Unmarshal([]byte(dump), &secrets); err != nil {
			return err
		}
		c["Envoy's "+which] = len(secrets.Configs)
	}
	return nil
}

// More lists the counts that are higher than in before. With prefixes, it compares only
// the counts whose names have one of them.
func (c Counts) More(before Counts, prefixes ...string) []string {
	var out []string
	for what, count := range c {
		if len(prefixes) > 0 && !slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(what, p) }) {
			continue
		}
		if count > before[what] {
			out = append(out, fmt.Sprintf("%s: %d, before %d", what, count, before[what]))
		}
	}
	slices.Sort(out)
	return out
}
