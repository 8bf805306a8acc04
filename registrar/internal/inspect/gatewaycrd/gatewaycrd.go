// Package gatewaycrd finds what a cluster's CRDs of Gateway API keep from the mesh: versions that they do not serve, and
// fields that they make the API server drop. It reads the schemas, so it does not depend on a CRD's annotations.
package gatewaycrd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// gatewayKind is a kind of Gateway API that the registrars read.
type gatewayKind struct {
	name string
	// versions are the versions that the registrars read, and since is the first release that has one of them.
	versions []string
	since    string
	fields   []gatewayField
}

// gatewayField is a field that the mesh implements, and that the API server drops under some CRDs.
type gatewayField struct {
	// path is below spec, and has no indexes.
	path string
	// since is the first release with the field, and effect is what happens to a route that has lost it.
	since, effect string
	// suspect is the path of a field that makes a route likely to have lost this one. It is empty if the field is too
	// rare or too harmless for a warning without proof.
	suspect string
}

func listGatewayKinds() []gatewayKind {
	const mirror, copiesAll = "rules.filters.requestMirror", "a mirror gets every request"
	shared := []gatewayField{
		{"parentRefs.port", "v1.1", "a route applies to all HTTP ports", "parentRefs"},
		{mirror + ".percent", "v1.3", copiesAll, mirror},
		{mirror + ".fraction", "v1.3", copiesAll, mirror},
		{"rules.name", "v1.4", "metrics name a rule by its index", ""},
	}
	http := append(slices.Clone(shared),
		gatewayField{"rules.timeouts", "v1.2", "requests have no timeout", "rules"},
		gatewayField{"rules.retry", "v1.7", "failed requests are not retried", ""})
	return []gatewayKind{
		{string(model.HTTPRoute), []string{"v1"}, "v1.0", http},
		{string(model.GRPCRoute), []string{"v1"}, "v1.1", shared},
		{"ReferenceGrant", []string{"v1", "v1beta1"}, "v0.6", nil},
	}
}

// Report holds the findings of Inspect.
type Report struct {
	// Releases has a text such as "v1.2.0 standard" for each installed CRD.
	Releases []string
	// Warnings name routes of the mesh, and the fix. Other gaps are Notes, because the CRDs may be there for a Gateway.
	Warnings []model.Problem
	Notes    []string
}

// Inspect reads the CRDs, and the routes of those that lack something. If some cannot be listed, it returns the other
// findings and the first error.
func Inspect(ctx context.Context, cluster *kubectl.Cluster) (out Report, err error) {
	kinds := listGatewayKinds()
	reports, errs := make([]Report, len(kinds)), make([]error, len(kinds))
	var all sync.WaitGroup // each kubectl run may spend a second logging in
	for i, kind := range kinds {
		all.Go(func() { reports[i], errs[i] = kind.inspectCRD(ctx, cluster) })
	}
	all.Wait()
	for _, r := range reports {
		out.Releases, out.Warnings, out.Notes = append(out.Releases, r.Releases...), append(out.Warnings, r.Warnings...), append(out.Notes, r.Notes...)
	}
	return out, cmp.Or(errs...)
}

func (k gatewayKind) formatResource() string { return strings.ToLower(k.name) + "s" }

// inspectCRD returns the zero Report if the CRD is not installed.
func (k gatewayKind) inspectCRD(ctx context.Context, cluster *kubectl.Cluster) (Report, error) {
	crd, err := cluster.FindGatewayCRD(ctx, k.formatResource())
	if err != nil || crd == nil || len(crd.Served) == 0 {
		return Report{}, err
	}
	release := text.Escape(cmp.Or(strings.TrimSpace(crd.Release+" "+crd.Channel), "unknown release"))
	out := Report{Releases: []string{release}}
	version, gaps := k.findGaps(crd, fmt.Sprintf("the %s CRD (%s)", k.name, release))
	if len(gaps) > 0 && len(k.fields) > 0 { // a ReferenceGrant that is not read shows in a route's condition
		err = cluster.VisitGatewayRoutes(ctx, k.formatResource(), version, func(r *kubectl.GatewayRoute) { addAffected(gaps, r) })
	}
	var unused []string
	for _, g := range gaps {
		switch {
		case len(g.affected) > 0:
			out.Warnings = append(out.Warnings, model.Problem{
				Cause: g.problem + "; this can affect " + text.JoinNames(g.affected),
				Fix:   "install the CRDs of Gateway API " + g.since + " or later, and apply the routes again",
			})
		case g.path == "":
			out.Notes = append(out.Notes, g.problem+"; it needs Gateway API "+g.since)
		default:
			unused = append(unused, g.path+" (since "+g.since+")")
		}
	}
	if len(unused) > 0 {
		out.Notes = append(out.Notes, "the "+k.name+" CRD lacks fields that the mesh supports: "+strings.Join(unused, ", "))
	}
	return out, err
}

// gatewayGap is a field that a CRD lacks. Its path is empty if the mesh cannot read the kind at all.
type gatewayGap struct {
	gatewayField
	problem string
	// affected names the mesh's routes that have lost the field, or are likely to.
	affected []string
}

// findGaps returns a version in which the objects can be listed, and what the CRD lacks. subject names the CRD.
func (k gatewayKind) findGaps(crd *kubectl.GatewayCRD, subject string) (version string, gaps []gatewayGap) {
	served := slices.Sorted(maps.Keys(crd.Served))
	i := slices.IndexFunc(k.versions, func(v string) bool { return slices.Contains(served, v) })
	if i < 0 {
		problem := fmt.Sprintf("%s does not serve %s, so the mesh ignores every %s", subject, strings.Join(k.versions, " or "), k.name)
		return served[0], []gatewayGap{{since: k.since, problem: problem}}
	}
	for _, field := range k.fields {
		if !crd.Served[k.versions[i]].Keeps(strings.Split("spec."+field.path, ".")) {
			gaps = append(gaps, gatewayGap{gatewayField: field, problem: fmt.Sprintf("%s drops %s, so %s", subject, field.path, field.effect)})
		}
	}
	return k.versions[i], gaps
}

// addAffected adds a route of the mesh to the gaps that can affect it. A dropped field leaves no trace, except in the
// copy that a client-side apply stores. That copy can also prove that the route never had the field.
func addAffected(gaps []gatewayGap, r *kubectl.GatewayRoute) {
	isMeshKind := func(kind json.RawMessage) bool {
		return string(kind) == `"`+string(model.KubeTarget)+`"` || string(kind) == `"`+string(model.MeshTarget)+`"`
	}
	if !slices.ContainsFunc(findValues(r.Spec, "parentRefs.kind"), isMeshKind) {
		return
	}
	applied := json.RawMessage(r.Metadata.Annotations[corev1.LastAppliedConfigAnnotation])
	for i, g := range gaps {
		isSuspect := hasField(r.Spec, g.suspect) && !hasField(applied, "spec."+g.suspect)
		if g.path == "" || isSuspect || hasField(applied, "spec."+g.path) {
			gaps[i].affected = append(gaps[i].affected, r.Metadata.Namespace+"/"+r.Metadata.Name)
		}
	}
}

func hasField(document json.RawMessage, path string) bool { return len(findValues(document, path)) > 0 }

// findValues returns the values at a dotted path of keys, in all items of the lists on the way. Invalid JSON has none.
func findValues(document json.RawMessage, path string) (found []json.RawMessage) {
	key, rest, hasRest := strings.Cut(path, ".")
	var fields map[string]json.RawMessage
	if json.Unmarshal(document, &fields) != nil || fields[key] == nil {
		return nil
	}
	var items []json.RawMessage
	if json.Unmarshal(fields[key], &items) != nil {
		items = []json.RawMessage{fields[key]}
	}
	if !hasRest {
		return items
	}
	for _, item := range items {
		found = append(found, findValues(item, rest)...)
	}
	return found
}
