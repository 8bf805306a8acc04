package lint

import (
	"cmp"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// template is a pod template, or a Pod, whose path is empty.
type template struct {
	*value
	path string
}

// templatePath returns the path of the pod template in a built-in kind of workload, or "".
func templatePath(kind string) string {
	switch kind {
	case "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job":
		return "spec.template"
	case "CronJob":
		return "spec.jobTemplate.spec.template"
	case "PodTemplate":
		return "template"
	}
	return ""
}

// findTemplates returns the pod templates of an object.
func findTemplates(kind string, v *value) []template {
	if kind == "Pod" {
		return []template{{value: v}}
	}
	if path := templatePath(kind); path != "" {
		// A patch may lack the template.
		return []template{{cmp.Or(v.get(strings.Split(path, ".")...), &value{line: v.line}), path}}
	}
	return searchTemplates(v.get("spec"), "spec")
}

// searchTemplates finds the pod templates of a custom resource by their containers.
func searchTemplates(v *value, path string) (found []template) {
	if len(v.get("spec", "containers").listItems()) > 0 {
		return []template{{v, path}}
	}
	for _, f := range v.listFields() {
		found = append(found, searchTemplates(f.value, joinPath(path, f.key))...)
	}
	for _, item := range v.listItems() {
		found = append(found, searchTemplates(item, path)...)
	}
	return found
}

// addWorkload checks an object that has pod templates.
func (l *Linter) addWorkload(o object, v *value, templates []template) {
	all := Metadata{Labels: map[string]string{}, Annotations: map[string]string{}}
	for _, t := range templates {
		l.addPod(o, t)
		for _, f := range t.get("metadata", "labels").listFields() {
			all.Labels[f.key] = f.value.text
		}
		for _, f := range t.get("metadata", "annotations").listFields() {
			all.Annotations[f.key] = f.value.text
		}
	}
	first, isBuiltIn := templates[0], o.ref.Kind == "Pod" || templatePath(o.ref.Kind) != ""
	// The other fields of a custom resource have meanings that only its controller knows.
	keys := findKeys(v.get("metadata"), "metadata", nil)
	if isBuiltIn {
		keys = findKeys(v, "", []*value{first.get("metadata", "labels"), first.get("metadata", "annotations")})
	}
	for _, k := range keys {
		switch severity, message := judgeMisplaced(k, first.path, all); {
		case message == "":
		case isBuiltIn:
			l.add(o, k.line, severity, message)
		default:
			l.add(o, k.line, Warning, message+", unless the controller copies it to the pods")
		}
	}
}

// pod is a Pod or a pod template.
type pod struct {
	object
	template template
	// line is the line for findings that belong to no key.
	line                int
	labels, annotations keySet
	// workload lacks what depends on the Namespace, until checkMembership adds it.
	workload model.Workload
	// invalid is true if a value has an error. serves is true if the pod joins the mesh with ports.
	invalid, serves bool
}

// addPod checks what does not depend on other objects, and keeps the pod for the remaining checks.
func (l *Linter) addPod(o object, t template) {
	before, metadata := len(l.findings), t.get("metadata")
	p := &pod{object: o, template: t, line: t.line, labels: l.readKeys(o, metadata, "labels"), annotations: l.readKeys(o, metadata, "annotations")}
	l.pods = append(l.pods, p)
	for _, f := range slices.Concat(p.labels.fields, p.annotations.fields) {
		switch {
		case f.key == annotation.KeyHTTPPorts:
			l.add(o, f.line, Error, f.key+" has no effect on a pod: move it to the Namespace's annotations")
			delete(p.annotations.values, f.key)
		case !annotation.IsPodKey(f.key):
			l.add(o, f.line, Error, f.key+" has no effect on a pod: move it to the Namespace's annotations, or write "+suggestPodKey(f.key))
			delete(p.annotations.values, f.key)
		case !annotation.IsLabelKey(f.key) && !p.annotations.has(f):
			l.add(o, f.line, Error, formatKey(f.key)+" has no effect as a label: move it to "+joinPath(t.path, "metadata.annotations"))
		}
	}
	l.checkSwitches(o, p.labels)
	l.checkSwitches(o, p.annotations)
	p.annotations.mergeStrictLabel(p.labels)
	p.workload = convertTemplate(o.ref, t, p.annotations.values)
	cfg, err := annotation.Parse(p.annotations.values)
	l.addErrors(o, p.annotations, err)
	// With invalid ports, a rule would be blamed for each port that it names.
	if cfg.Managed != annotation.Out && !hasInvalidPorts(p.annotations.values) {
		resolved, err := admission.PredictAccess(p.workload)
		l.addErrors(o, p.annotations, err)
		l.addErrors(o, p.annotations, resolved.DryRunErrors)
		l.checkRules(o, p.annotations, cfg.Ports)
	}
	p.invalid = slices.ContainsFunc(l.findings[before:], func(f Finding) bool { return f.Severity == Error })
	_, ignored := annotation.ParseBalancing(p.annotations.values) // the pod joins the mesh despite them
	l.addErrors(o, p.annotations, ignored)
	l.checkPodLimits(p)
	if !p.invalid && len(t.get("spec", "containers").listItems()) > 0 { // a patch may lack the containers
		for _, e := range slices.Concat(admission.FindUndeclaredEntries(p.workload), admission.FindUndeclaredLimits(admission.PredictPod(p.workload), p.workload)) {
			l.add(o, p.annotations.lines[e.Key], Warning, e.Error())
		}
	}
}

// suggestPodKey returns the pod's key that corresponds to a Namespace's key for one service.
func suggestPodKey(key string) string {
	if strings.HasPrefix(key, annotation.KeyDryRunPrefix) {
		return annotation.KeyDryRun
	}
	if strings.HasPrefix(key, annotation.KeyRateLimitPrefix) {
		return annotation.KeyRateLimit
	}
	return annotation.KeyAllow
}

func hasInvalidPorts(annotations map[string]string) bool {
	only := map[string]string{}
	for _, key := range []string{annotation.KeyPort, annotation.KeyPorts} {
		if text, ok := annotations[key]; ok {
			only[key] = text
		}
	}
	_, err := annotation.Parse(only)
	return err != nil
}

// convertTemplate returns a running pod of a template, as the registrar would read it from the API server.
func convertTemplate(ref Ref, t template, annotations map[string]string) model.Workload {
	spec := t.get("spec")
	w := model.Workload{
		Namespace: ref.Namespace, Name: ref.Name, Annotations: annotations, Running: true, Owner: ref.Kind + " " + ref.Name,
		Account:     cmp.Or(spec.getText("serviceAccountName"), spec.getText("serviceAccount"), model.DefaultAccount),
		HostNetwork: spec.get("hostNetwork").isTrue(), RuntimeClass: spec.getText("runtimeClassName"), NetAdmin: findNetAdmin(spec),
		ContainerPorts: admission.ListServingPorts(listContainerPorts(spec.get("containers")), listContainerPorts(spec.get("initContainers"))),
	}
	// The output of `kubectl get all` has a Deployment together with its ReplicaSets and pods.
	labels := t.get("metadata", "labels").toMap()
	if ref.Kind == "Pod" || ref.Kind == "ReplicaSet" || ref.Kind == "Job" {
		w.Owner = model.NameOwner(ref.Kind, ref.Name, labels)
	}
	for _, owner := range t.get("metadata", "ownerReferences").listItems() {
		if owner.get("controller").isTrue() {
			w.Owner = model.NameOwner(owner.getText("kind"), owner.getText("name"), labels)
		}
	}
	return w
}

// findNetAdmin returns the value of model.Workload.NetAdmin.
func findNetAdmin(spec *value) string {
	grants := func(capability *value) bool { return model.GrantsNetAdmin(capability.text) }
	for _, c := range slices.Concat(spec.get("initContainers").listItems(), spec.get("containers").listItems()) {
		if c.get("securityContext", "privileged").isTrue() || slices.ContainsFunc(c.get("securityContext", "capabilities", "add").listItems(), grants) {
			return cmp.Or(c.getText("name"), "without a name")
		}
	}
	return ""
}

func listContainerPorts(containers *value) (out []admission.ContainerPort) {
	for _, c := range containers.listItems() {
		for _, p := range c.get("ports").listItems() {
			// kubectl accepts 8080.0, which some generators write.
			if number, err := port.ParseNumber(strings.TrimSuffix(p.getText("containerPort"), ".0")); err == nil {
				out = append(out, admission.ContainerPort{Number: number, Protocol: p.getText("protocol"), RestartPolicy: c.getText("restartPolicy")})
			}
		}
	}
	return out
}
