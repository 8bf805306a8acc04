package admission

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxPending limits how many edits of one pod are reported.
const maxPending = 16

// whenRecreated ends the fix of every edit that does not apply to a running pod.
const whenRecreated = "the change takes effect when the pod is recreated"

// staysInMesh is the problem of a running pod whose edited annotations would keep it out of the
// mesh.
func staysInMesh(why model.Problem) model.Problem {
	p := withEffect(model.ReasonPending, "the running pod stays in the mesh and keeps its ports", why)
	p.Severity = model.SeverityWarning
	if p.Fix != "" {
		p.Fix += "; "
	}
	p.Fix += whenRecreated
	return p
}

// Edits returns the problems of a running pod's current annotations: invalid values, and edits that apply only after
// the pod is recreated. Changed ports, exports, balancing keys, faults and limits apply immediately; see Ports, ExportTo
// and MaxConnections.
func (r Rules) Edits(given model.Pod, w model.Workload) []model.Problem {
	verdict, wrong := r.DecideRunning(given, w)
	cfg, err := annotation.Parse(w.Annotations)
	if verdict == Undecided && given.Services.State == model.ServicesOn {
		wrong = nil // the pod keeps using the mesh
		if why := cmp.Or(w.Services.Invalid, r.checkReservedPorts(w, cfg)); !why.IsZero() {
			wrong = append(wrong, withEffect(model.ReasonInvalid, "the pod stays in the mesh, but a new one cannot start", why))
		}
	}
	if filtered := r.checkOnlyFiltered(given, w); filtered != nil {
		return slices.Concat(filtered, checkMisplaced(w), UnknownKeys(cfg.Unknown))
	}
	wrong = slices.Concat(wrong, checkMisplaced(w), r.checkPolicies(given, w), reviewSettings(given, w, verdict, false))
	if given.Unnamed {
		return slices.Concat(wrong, r.findUnnamedEdits(given, w, cfg, err), UnknownKeys(cfg.Unknown))
	}
	wrong = append(wrong, checkOverriddenKey(given, w)...)
	if err != nil {
		wrong = append(wrong, explainError(model.ReasonInvalid, "the pod keeps its current ports", err)...)
	}
	if !w.ExportProblem.IsZero() {
		wrong = append(wrong, withEffect(model.ReasonInvalid, "the pod keeps its exports", w.ExportProblem))
	}
	switch meshed, why := decideMembership(cfg, &w); {
	case !meshed:
		wrong = append(wrong, staysInMesh(why))
	case err == nil:
		wrong = slices.Concat(wrong, r.findPendingEdits(given, cfg, w), checkSubsetKeys(given, len(cfg.ExportTo) > 0, verdict == Join))
	}
	return append(wrong, UnknownKeys(cfg.Unknown)...)
}

// checkSubsetKeys returns a problem if a pod's subset keys leave no room in its record for the keys that the mesh adds.
// Such a pod is not refused, because its ports and subsets still work.
func checkSubsetKeys(given model.Pod, exported, usesServices bool) []model.Problem {
	room, features := annotation.MaxMetadata, []string(nil)
	reserve := func(used bool, keys int, feature string) {
		if used {
			room, features = room-keys, append(features, feature)
		}
	}
	reserve(exported, 1, annotation.KeyExportTo)
	reserve(given.Hostname != "", 2, "its per-pod hostname") // model.HostnameKey and model.ListeningKey
	reserve(usesServices, 1, annotation.KeyServices)
	reserve(len(given.Balancing) > 0, len(given.Balancing)+2, "its load balancing annotations") // with model.ReadyKey and model.PortModeKey
	if len(given.Metadata) <= room {
		return nil
	}
	return []model.Problem{{
		Reason: model.ReasonInvalid,
		Cause: fmt.Sprintf("the pod has %d subset keys, but only %d fit in its ServiceEndpoint together with %s, so not all of these take effect",
			len(given.Metadata), room, strings.Join(features, " and ")),
		Fix: fmt.Sprintf("remove %d of the annotations %s*, and recreate the pod", len(given.Metadata)-room, annotation.KeyMetadataPrefix),
	}}
}

// findUnnamedEdits does the work of Edits for a pod without a mesh name. cfg and err are the result of parsing its
// annotations.
func (r Rules) findUnnamedEdits(given model.Pod, w model.Workload, cfg annotation.Config, err error) []model.Problem {
	asks, why := decideMembership(cfg, &w)
	if asks && err == nil {
		_, err = r.buildNamedPod(given, cfg, w)
	}
	switch {
	case asks && err != nil:
		return explainError(model.ReasonInvalid, noMeshName, err)
	case why == w.OptInProblem:
		return []model.Problem{withEffect(model.ReasonInvalid, noMeshName, why)}
	case isDeniedMeshName(w):
		return []model.Problem{withEffect(model.ReasonUnmeshed, noMeshName, why)}
	case asks || cfg.Managed == annotation.Out:
		return nil
	case err != nil && given.Services.State == model.ServicesOn:
		return explainError(model.ReasonInvalid, "the running pod keeps its settings", err)
	case err != nil: // DecideServices reports it if it matters
		return nil
	}
	now := given
	now.OnDemandPorts = cfg.OnDemandPorts
	now.ExcludePorts, now.ExcludeRanges = cfg.ExcludePorts, cfg.ExcludeRanges
	return compareSettings(given, now, w)
}

// noMeshName is the effect for a pod that is attached for Kubernetes Services and cannot get a mesh name.
const noMeshName = "the pod has no mesh hostname"

// Ports returns the ports in a running pod's current annotations. ok is false if the pod keeps its old ports, because
// the annotations are invalid or would keep it out of the mesh.
func Ports(w model.Workload) (ports []port.Port, def uint16, ok bool) {
	cfg, err := annotation.Parse(w.Annotations)
	meshed, _ := decideMembership(cfg, &w)
	return cfg.Ports, cfg.Default, err == nil && meshed
}

// ExportTo returns the meshes to which a running pod is exported by its current annotations. ok is
// false if it keeps its exports, because export-to is invalid or the annotations would keep it out.
// Errors in other keys do not matter: they must not delay a revocation.
func ExportTo(w model.Workload) (meshes []string, ok bool) {
	w.NetAdmin = ""                           // the pod has joined nevertheless
	cfg, _ := annotation.Parse(w.Annotations) // the opt-in is valid despite errors
	if meshed, _ := decideMembership(cfg, &w); !meshed {
		return nil, false
	}
	value, annotated := w.Annotations[annotation.KeyExportTo]
	if !annotated {
		return nil, w.ExportProblem.IsZero()
	}
	meshes, err := annotation.ParseExportTo(value)
	return meshes, err == nil
}

// MaxConnections returns the connection limit in a running pod's current annotations, or 0 for the default. ok is false if
// the pod keeps its limit, because the value is invalid. Errors in other keys must not keep anyone from stopping a flood.
func MaxConnections(w model.Workload) (limit uint32, ok bool) {
	value, annotated := w.Annotations[annotation.KeyMaxConnections]
	if !annotated {
		return 0, true
	}
	cfg, err := annotation.Parse(map[string]string{annotation.KeyMaxConnections: value})
	return cfg.MaxConnections, err == nil
}

// findPendingEdits returns the annotation edits that have not taken effect, by comparing the running pod with what an
// ADD would configure now.
func (r Rules) findPendingEdits(given model.Pod, cfg annotation.Config, w model.Workload) []model.Problem {
	r.ServiceRanges = model.Ranges{} // they concern the pod's address, not its annotations
	now, err := r.buildPod(rebuildRequest(given), cfg, &w, given.Since)
	if err != nil {
		return explainError(model.ReasonPending, fmt.Sprintf("the running pod keeps the service %s, and if it is recreated it will not start", annotation.Quote(given.Service.Name)), err)
	}
	return compareSettings(given, now, w)
}

// compareSettings returns a problem for each setting of the running pod that differs from its annotated value in now.
func compareSettings(given, now model.Pod, w model.Workload) []model.Problem {
	var wrong []model.Problem
	differs := func(different bool, key, kept string) {
		if different && len(wrong) < maxPending {
			wrong = append(wrong, describeEdit(key, w.Annotations, kept))
		}
	}
	differs(given.Service != now.Service, annotation.KeyService, describeKept(given.Service.Name))
	differs(!slices.Equal(given.OnDemandPorts, now.OnDemandPorts), annotation.KeyOnDemandPorts, describeKeptList(given.OnDemandPorts))
	differs(given.Weight != now.Weight, annotation.KeyWeight, describeKept(fmt.Sprint(given.Weight)))
	differs(!slices.Equal(given.Upstreams, now.Upstreams), annotation.KeyUpstreams, describeKeptList(given.Upstreams))
	differs(given.ByDestination != now.ByDestination, annotation.KeyHostRouting, describeKept(annotation.HostRouting(given.ByDestination)))
	differs(!slices.Equal(given.ExcludePorts, now.ExcludePorts), annotation.KeyExcludePorts, describeKeptList(given.ExcludePorts))
	differs(!slices.Equal(given.ExcludeRanges, now.ExcludeRanges), annotation.KeyExcludeRanges, describeKeptList(given.ExcludeRanges))
	keys := map[string]string{}
	maps.Copy(keys, now.Metadata)
	maps.Copy(keys, given.Metadata)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		had, was := given.Metadata[key]
		has, is := now.Metadata[key]
		kept := keptNothing
		if was {
			kept = describeKept(had)
		}
		differs(was != is || had != has, annotation.KeyMetadataPrefix+key, kept)
	}
	return wrong
}

// rebuildRequest reconstructs a pod's ADD request, without the data that comes from the Kubernetes API.
func rebuildRequest(pod model.Pod) *cniv1.AddRequest {
	req := &cniv1.AddRequest{
		Attachment: &cniv1.Attachment{ContainerId: pod.Key.ContainerID, Ifname: pod.Key.IfName},
		CniArgs:    map[string]string{cniv1.ArgNamespace: pod.Namespace, cniv1.ArgName: pod.Name, cniv1.ArgUID: pod.RuntimeUID},
	}
	for _, a := range pod.Addresses {
		req.Addresses = append(req.Addresses, a.String())
	}
	return req
}

// describeEdit returns the warning for an annotation whose edit or removal has not taken effect.
func describeEdit(key string, annotations map[string]string, kept string) model.Problem {
	if value, ok := annotations[key]; ok {
		return model.NewKeyProblem(model.ReasonPending, model.SeverityWarning, &annotation.Error{Key: key, Value: value, Problem: kept, Fix: whenRecreated})
	}
	return model.Problem{Reason: model.ReasonPending, Severity: model.SeverityWarning, Key: key, Cause: key + " was removed", Detail: kept, Fix: whenRecreated}
}

// keptNothing replaces the result of describeKept for an annotation that the pod did not have.
const keptNothing = "the running pod continues without it"

// describeKept returns the message for the value that applies until the pod is recreated.
func describeKept(value string) string { return "the running pod keeps " + annotation.Quote(value) }

func describeKeptList[T any](values []T) string {
	if len(values) == 0 {
		return keptNothing
	}
	out := make([]string, len(values))
	for i, v := range values {
		out[i] = fmt.Sprint(v)
	}
	return describeKept(strings.Join(out, ","))
}
