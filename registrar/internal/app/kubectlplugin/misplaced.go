package kubectlplugin

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/lint"
)

// addMisplaced looks for misplaced keys on the workloads of a caller or a target that is not in the mesh. It runs no
// command if both are in the mesh.
func addMisplaced(ctx context.Context, s process.Streams, c *kubectl.Cluster, f *explain.Facts) {
	pods, services, keys := f.ListOutsideTargets(), f.ListMissingServices(), f.ListJoinKeys()
	names := slices.Concat(pods, services)
	if f.IsCallerOutside() {
		names = append(names, f.Caller.Pod)
	}
	namespaces := make([]string, len(names))
	for i, name := range names {
		namespaces[i], _, _ = strings.Cut(name, "/")
	}
	for _, namespace := range slices.Compact(slices.Sorted(slices.Values(namespaces))) {
		workloads, err := listMisplacing(ctx, c, namespace)
		if err != nil {
			fmt.Fprintf(s.Err, "explained without the workloads of the namespace %s: %v\n", namespace, err)
		}
		for _, w := range workloads {
			ofCaller := f.IsCallerOutside() && ownsPod(w, f.Caller.Pod)
			ofTarget := slices.ContainsFunc(pods, func(pod string) bool { return ownsPod(w, pod) }) ||
				slices.ContainsFunc(services, func(service string) bool { return mayHaveName(w, service) })
			if finding, ok := findCause(w, keys); ok && (ofCaller || ofTarget) {
				f.Misplaced = append(f.Misplaced, explain.Misplaced{OfCaller: ofCaller, Problem: finding.Describe()})
			}
		}
	}
}

// listMisplacing returns the workloads with a misplaced key in a namespace, or in all namespaces if it is empty. With an
// error, the list is incomplete.
func listMisplacing(ctx context.Context, c *kubectl.Cluster, namespace string) ([]kubectl.Workload, error) {
	return c.ListWorkloads(ctx, namespace, func(w kubectl.Workload) bool { return len(check.LintWorkload(w)) > 0 })
}

// podSuffixes matches what Kubernetes appends to a workload's name to name its pods: the hash of the revision or the time
// of the Job, and then a random string or an ordinal.
var podSuffixes = regexp.MustCompile(`^(-[0-9bcdfghjklmnpqrstvwxz]{6,10})?(-\d+)?(-[0-9bcdfghjklmnpqrstvwxz]{5})?$`)

// ownsPod reports whether a pod, given as namespace/name, has a name that the workload would give it.
func ownsPod(w kubectl.Workload, pod string) bool {
	suffix, ok := strings.CutPrefix(pod, w.Metadata.Namespace+"/"+w.Metadata.Name)
	return ok && suffix != "" && podSuffixes.MatchString(suffix)
}

// mayHaveName reports whether the author of a workload would expect it to have this namespace/name as a service.
func mayHaveName(w kubectl.Workload, service string) bool {
	name, ok := strings.CutPrefix(service, w.Metadata.Namespace+"/")
	return ok && slices.Contains([]string{w.Metadata.Name, w.Metadata.Annotations[annotation.KeyService], w.Template.Annotations[annotation.KeyService]}, name)
}

// findCause returns the first of these keys that is misplaced on the workload.
func findCause(w kubectl.Workload, keys []string) (lint.Finding, bool) {
	w.Metadata.Labels, w.Metadata.Annotations = maps.Clone(w.Metadata.Labels), maps.Clone(w.Metadata.Annotations)
	isOther := func(key, _ string) bool { return !slices.Contains(keys, annotation.Meant(key)) }
	maps.DeleteFunc(w.Metadata.Labels, isOther)
	maps.DeleteFunc(w.Metadata.Annotations, isOther)
	for _, finding := range check.LintWorkload(w) {
		if finding.Severity == lint.Error {
			return finding, true
		}
	}
	return lint.Finding{}, false
}
