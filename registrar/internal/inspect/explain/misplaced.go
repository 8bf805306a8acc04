package explain

import "slices"

// Misplaced is an annotation or label that decides whether pods join the mesh, and that is on their workload instead of
// on its pod template. Only the kubectl plugin can read workloads.
type Misplaced struct {
	// OfCaller is true for the caller's workload, and false for the target's.
	OfCaller bool `json:"ofCaller,omitempty"`
	// Problem names the workload, the key and the fix.
	Problem string `json:"problem"`
}

// IsCallerOutside reports whether the call fails, or bypasses the mesh, because of what the caller has not joined.
func (f Facts) IsCallerOutside() bool {
	return newCallTarget(f).callerOutside
}

// ListOutsideTargets returns the pods, as namespace/name, that a missing annotation or label may keep from getting the
// call through the mesh.
func (f Facts) ListOutsideTargets() (pods []string) {
	for _, e := range newCallTarget(f).endpoints {
		if e.mayLackKey {
			pods = append(pods, e.Pod)
		}
	}
	return pods
}

// ListMissingServices returns the services, as namespace/name, that the call may mean and that are not in the mesh.
func (f Facts) ListMissingServices() []string {
	return newCallTarget(f).missingServices
}

// ListJoinKeys returns the annotations and labels that decide whether a pod joins the mesh for this kind of call.
func (f Facts) ListJoinKeys() []string {
	return newCallTarget(f).joinKeys
}

// checkMisplaced reports the misplaced keys. If one of them explains why the call fails at a step, its fix replaces the
// advice to annotate the running pod, which the next rollout would undo.
func (t callTarget) checkMisplaced(keys []Misplaced, failedStep string) finding {
	if len(keys) == 0 {
		return finding{}
	}
	s := finding{step: "pod template", result: warned, text: "is missing annotations or labels that are set on the workload"}
	for _, m := range keys {
		s.notes = append(s.notes, m.Problem)
	}
	ofCaller := slices.IndexFunc(keys, func(m Misplaced) bool { return m.OfCaller })
	ofTarget := slices.IndexFunc(keys, func(m Misplaced) bool { return !m.OfCaller })
	isHealthy := func(e endpoint) bool { return e.healthy }
	switch {
	case t.meshOptional && failedStep == "":
		return s.warn(keys[max(ofCaller, 0)].Problem, "").suggest(keys[max(ofCaller, 0)].Problem).observe("a workload has a key that its pod template lacks")
	case failedStep == callerStep && ofCaller >= 0:
		return s.replaceVerdict(t.caller.Pod+" cannot call the mesh", keys[ofCaller].Problem)
	case slices.Contains([]string{nameStep, routeStep, podsStep}, failedStep) && ofTarget >= 0 && !slices.ContainsFunc(t.endpoints, isHealthy):
		s = s.observe("no pod serves %s", t.fullName)
		return s.replaceVerdict(s.observation.full, keys[ofTarget].Problem)
	}
	return s
}
