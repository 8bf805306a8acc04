package setting

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// namedPort is a port for which a key has an entry.
type namedPort struct {
	number uint16
	// isOptional is set if the entry is only wrong if it names a Service's port.
	isOptional bool
}

// listNamedPorts returns the ports of the key's valid entries, in ascending order.
func (k Key) listNamedPorts(now time.Time) (ports []namedPort) {
	for _, d := range listDefinitions() {
		if d.listPorts != nil {
			ports = append(ports, d.listPorts(k, now)...)
		}
	}
	slices.SortFunc(ports, func(a, b namedPort) int { return cmp.Compare(a.number, b.number) })
	return slices.Compact(ports)
}

// ListPorts returns the ports for which the key has a valid entry, even if it has expired.
func (k Key) ListPorts() (numbers []uint16) {
	for _, p := range k.listNamedPorts(time.Time{}) {
		numbers = append(numbers, p.number)
	}
	return numbers
}

// ListPairs returns the distinct Service ports that lead to the key's pods.
func (k Key) ListPairs() (pairs []portpair.Pair) {
	for _, w := range k.Workloads {
		for _, pair := range portpair.ConvertForwards(w.Forwards) {
			if !slices.Contains(pairs, pair) {
				pairs = append(pairs, pair)
			}
		}
	}
	return pairs
}

// ListMissingPorts returns the ports that the key names and that none of its pods has.
func (k Key) ListMissingPorts(now time.Time) (missing []uint16) {
	pairs := k.ListPairs()
	for _, p := range k.listNamedPorts(now) {
		if !k.isServed(p.number, pairs) && (!p.isOptional || len(k.listMeantPorts(p.number, pairs)) > 0) {
			missing = append(missing, p.number)
		}
	}
	return missing
}

func (k Key) isServed(number uint16, pairs []portpair.Pair) bool {
	return len(portpair.PodSide.Select(number, pairs)) > 0 ||
		slices.ContainsFunc(k.Workloads, func(w Workload) bool { return w.MayServeOthers || slices.Contains(w.Ports, number) })
}

// IsOnlyServicePort reports whether an entry for a number would name the port of the pod's Service in place of its target port.
func (w Workload) IsOnlyServicePort(number uint16) bool {
	k := Key{Workloads: []Workload{w}}
	pairs := k.ListPairs()
	return !k.isServed(number, pairs) && len(k.listMeantPorts(number, pairs)) > 0
}

// listMeantPorts returns the target ports to which Services map a port, unless the key has entries for them too.
func (k Key) listMeantPorts(number uint16, pairs []portpair.Pair) (targets []uint16) {
	for _, p := range portpair.ServiceSide.Select(number, pairs) {
		if !slices.Contains(k.ListPorts(), p.Target) && !slices.Contains(targets, p.Target) {
			targets = append(targets, p.Target)
		}
	}
	return targets
}

// ExplainMissingPorts returns the problems of a result of ListMissingPorts. A Service's port in place of its target port is an
// error. Any other port gets a warning, because a pod can listen on a port without declaring it.
func (k Key) ExplainMissingPorts(missing []uint16, pairs []portpair.Pair) (found []model.Problem) {
	lacks := "the pod does not declare port "
	if k.isOnNamespace() {
		lacks = "none of its pods declares port "
	}
	var mistaken, others []uint16
	var evidence []portpair.Pair
	meant := map[uint16][]uint16{}
	for _, number := range missing {
		if targets := k.listMeantPorts(number, pairs); len(targets) > 0 {
			meant[number] = targets
			mistaken = append(mistaken, number)
			evidence = append(evidence, portpair.ServiceSide.Select(number, pairs)...)
		} else {
			others = append(others, number)
		}
	}
	if len(mistaken) > 0 {
		detail := fmt.Sprint(lacks, mistaken[0], ", and ", portpair.Describe(evidence))
		found = append(found, k.report(model.ReasonUndeclaredPort, model.SeverityError, detail,
			"unless a containerPort is missing, write the pod's port"+k.suggestCommand(meant)))
	}
	if len(others) > 0 {
		found = append(found, k.report(model.ReasonUndeclaredPort, model.SeverityWarning, fmt.Sprint(lacks, others[0]),
			"write the port on which the pod listens, not its Service's, or add the containerPort"))
	}
	return found
}

// reviewPorts compares a key's entries with the ports of its pods, as far as the scope allows.
func (n Namespace) reviewPorts(k Key) []model.Problem {
	if n.LacksForwards || k.isOnNamespace() && n.Scope == SomePods {
		return nil
	}
	pairs := k.ListPairs()
	hasPorts := len(pairs) > 0 || slices.ContainsFunc(k.Workloads, func(w Workload) bool { return len(w.Ports) > 0 })
	if k.isOnNamespace() && !hasPorts {
		return nil
	}
	missing := k.ListMissingPorts(n.Now)
	if !k.isOnNamespace() || n.Scope == AllPods || annotation.IsForOneService(k.Name) {
		return k.ExplainMissingPorts(missing, pairs)
	}
	// The entry may protect an unknown workload, from which a corrected value would take it away.
	missing = slices.DeleteFunc(missing, func(number uint16) bool { return len(k.listMeantPorts(number, pairs)) == 0 })
	found := k.ExplainMissingPorts(missing, pairs)
	for i := range found {
		found[i].Severity = model.SeverityWarning
		found[i].Fix = "unless the entry is for another workload, write the pod's port"
	}
	return found
}

// reviewServiceKey returns the invalid entries of a Service's key. parse reads a value as the Service would. An entry for a
// target port gets the corrected command.
func reviewServiceKey(s model.KubeService, k Key, parse func(value string) annotation.Errors) []model.Problem {
	invalid := parse(k.Value)
	meant := map[uint16][]uint16{}
	for _, f := range s.Forwards {
		isOwn := slices.ContainsFunc(s.Ports, func(p model.ServicePort) bool { return p.Number == f.Target })
		if !isOwn && slices.Contains(k.ListPorts(), f.Target) && !slices.Contains(meant[f.Target], f.Number) {
			meant[f.Target] = append(meant[f.Target], f.Number)
		}
	}
	if corrected, ok := k.replacePorts(meant); ok {
		remaining := parse(corrected)
		for _, err := range invalid {
			if !slices.ContainsFunc(remaining, func(other *annotation.Error) bool { return other.Problem == err.Problem }) {
				err.Fix += k.suggestCommand(meant)
			}
		}
	}
	return append(k.reviewComment(), reportInvalid(k.Object, invalid)...)
}
