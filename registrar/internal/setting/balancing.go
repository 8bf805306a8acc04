package setting

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Balancing holds the balancing values of a port.
type Balancing struct {
	Algorithm annotation.Algorithm `json:"algorithm"`
	// SlowStart is the Service's slow start, or else the longest among its pods.
	SlowStart  time.Duration `json:"slowStart,omitempty"`
	EjectAfter uint32        `json:"ejectAfter,omitempty"`
	// RawTCP is set if Algorithm and EjectAfter have no effect.
	RawTCP bool `json:"rawTCP,omitempty"`
	// Sticky is set if the annotations ask for sticky sessions, even if they have no effect.
	Sticky model.Stickiness `json:"sticky,omitzero"`
}

// ResolveBalancing returns the port's balancing values, with their defaults.
func (p ServicePort) ResolveBalancing() Balancing {
	b := Balancing{
		Algorithm: p.Balancing.Algorithm(), SlowStart: p.Balancing.SlowStart(), EjectAfter: p.Balancing.EjectAfter(), RawTCP: p.RawTCP, Sticky: p.Sticky,
	}
	if b.RawTCP && b.Sticky.Applies() {
		b.Sticky.Limit = model.StickyRawTCP
	}
	return b
}

// UsesSlowStart reports whether new pods get a smaller share of the calls.
func (b Balancing) UsesSlowStart() bool { return b.SlowStart > 0 && !b.Sticky.Applies() }

func describeBalancing(p ServicePort) Rows {
	rows := describeBalancingKeys(p)
	for _, row := range describeBalancingKeys(ServicePort{Balancing: p.Overridden}) {
		if row.State == Active {
			row.State, row.Note = Ineffective, "kube-proxy selects the pod, because the Service has session affinity"
		}
		if !rows.HasKey(row.Key) { // a sticky value has its own row
			rows = append(rows, row)
		}
	}
	return rows
}

// describeBalancingKeys returns a row for each key that has a value, even if that is the default.
func describeBalancingKeys(p ServicePort) Rows {
	rows := p.ResolveBalancing().Describe()
	if p.Balancing.HasKey(annotation.KeyLoadBalancing) && !rows.HasKey(annotation.KeyLoadBalancing) { // the algorithm comes first
		rows = slices.Insert(rows, 0, Row{Key: annotation.KeyLoadBalancing, Name: string(annotation.RoundRobin), State: Off})
	}
	for _, off := range []Row{
		{Key: annotation.KeySlowStart, Name: "slow start", Text: "off", State: Off},
		{Key: annotation.KeyEjectAfter, Name: "ejection", Text: "off", State: Off},
	} {
		if p.Balancing.HasKey(off.Key) && !rows.HasKey(off.Key) {
			rows = append(rows, off)
		}
	}
	return rows
}

// Describe returns a row for each value that is not the default. The rows have no port.
func (b Balancing) Describe() (rows Rows) {
	addForHTTP := func(row Row) {
		if b.RawTCP {
			row.State = Ineffective
			row.Note = "the port is raw TCP, so least-request and ejection do not apply"
		}
		rows = append(rows, row)
	}
	if b.Algorithm == annotation.LeastRequest {
		addForHTTP(Row{Key: annotation.KeyLoadBalancing, Name: string(b.Algorithm), State: Active})
	}
	if b.Sticky.Key != "" {
		rows = append(rows, b.describeStickiness())
	}
	if b.SlowStart > 0 {
		row := Row{Key: annotation.KeySlowStart, Name: "slow start", Text: "over " + b.SlowStart.String(), State: Active}
		if !b.UsesSlowStart() {
			row.State = Ineffective
			row.Note = "slow start does not apply to a sticky port"
		}
		rows = append(rows, row)
	}
	if b.EjectAfter > 0 {
		text := fmt.Sprintf("after %d consecutive failure", b.EjectAfter)
		if b.EjectAfter > 1 {
			text += "s"
		}
		addForHTTP(Row{Key: annotation.KeyEjectAfter, Name: "ejection", Text: text, State: Active})
	}
	return rows
}

// FormatBalancing returns the balancing rows that apply, on one line. It names the algorithm even if that is the default.
func FormatBalancing(rows Rows) string {
	applied := rows.SelectStates(Active, Off)
	if !applied.HasKey(annotation.KeyLoadBalancing) {
		applied = slices.Insert(applied, 0, Row{Name: string(annotation.RoundRobin)})
	}
	return applied.String()
}

func (b Balancing) describeStickiness() Row {
	row := Row{Key: annotation.KeyLoadBalancing, Name: "sticky", Text: "by " + b.Sticky.Key, State: Ineffective, PinsRequests: true}
	if cause, fix := b.Sticky.DescribeLimit(); b.Sticky.Limit == model.StickyRawTCP {
		row.Note = cause + ": " + fix // a value for all ports is meant for the HTTP ports, so this may be no mistake
	} else {
		row.Cause, row.Fix = cause, fix
	}
	if !b.Sticky.Applies() {
		return row
	}
	row.State = Active
	row.Note = "each value keeps its pod, so uneven load is expected"
	if key, _ := b.Algorithm.SessionKey(); key.SetsCookie {
		row.Note += "; the mesh sets it if a request lacks it"
	} else {
		row.Note += "; requests without it go to random pods"
	}
	return row
}

func listBalancedPorts(k Key, _ time.Time) (ports []namedPort) {
	byPort, _ := annotation.ParseBalancing(map[string]string{k.Name: k.Value})
	for number := range byPort {
		if number != 0 && !k.isOnNamespace() {
			ports = append(ports, namedPort{number: number})
		}
	}
	return ports
}

func reviewBalancing(n Namespace) (found []model.Problem) {
	for _, w := range n.Workloads {
		byPort, invalid := annotation.ParseBalancing(w.Pod)
		found = append(found, reportInvalid(w.Object, invalid)...)
		for _, number := range slices.Sorted(maps.Keys(byPort)) {
			if w.StaysOutOfServices && byPort[number].IsSticky() {
				found = append(found, reportStickyLimit(w.Object, byPort[number], model.StickyHostname))
				break
			}
		}
	}
	for _, s := range n.Services {
		for _, name := range slices.Sorted(maps.Keys(s.Balancing)) {
			k := Key{Object: referToService(s), Name: name, Value: s.Balancing[name]}
			found = append(found, reviewServiceKey(s, k, func(value string) annotation.Errors {
				edited := s
				edited.Balancing = map[string]string{name: value}
				_, invalid := edited.ParseBalancing()
				if n.isPatch() {
					_, invalid = annotation.ParseBalancing(edited.Balancing)
				}
				return invalid
			})...)
		}
		if n.ServiceHints != nil {
			found = append(found, reviewStickyService(s, *n.ServiceHints)...)
		}
	}
	return found
}

// reviewStickyService warns of the first port on which a Service's sticky value has a limit.
func reviewStickyService(s model.KubeService, hints ServiceHints) []model.Problem {
	byPort, _ := annotation.ParseBalancing(s.Balancing)
	for _, p := range s.Ports {
		var limit model.StickyLimit
		switch isHTTP := slices.Contains(hints.HTTPPorts, p.Number); {
		case !byPort.Find(p.Number).IsSticky():
		case len(s.ClusterIPs) == 0 && s.ExternalName == "":
			limit = model.StickyHeadless
		case !isHTTP && (byPort[p.Number].IsSticky() || len(hints.HTTPPorts) == 0):
			limit = model.StickyRawTCP
		case !isHTTP: // a value for all ports is meant for the HTTP ports
		case s.ClientIPAffinity:
			limit = model.StickyOverridden
		case s.LocalTraffic || hints.PrefersNearby:
			limit = model.StickyLocal
		}
		if limit != "" {
			problem := reportStickyLimit(referToService(s), byPort.Find(p.Number), limit)
			return []model.Problem{problem.WithEffect(fmt.Sprint("port ", p.Number))}
		}
	}
	return nil
}

// reportStickyLimit returns a warning, because the other balancing settings still apply.
func reportStickyLimit(object model.ObjectRef, b annotation.Balancing, limit model.StickyLimit) model.Problem {
	sticky := model.NewStickiness(b)
	sticky.Limit = limit
	p := model.Problem{Reason: model.ReasonIneffective, Severity: model.SeverityWarning, Object: object, Key: annotation.KeyLoadBalancing}
	p.Cause, p.Fix = sticky.DescribeLimit()
	return p
}
