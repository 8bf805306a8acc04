package setting

import (
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Pod is the input of DescribePod.
type Pod struct {
	Access model.PodAccess
	// IsRefused is set if the pod's node has no room for its settings.
	IsRefused bool
	// Now is the time on the pod's node.
	Now time.Time
}

// ServicePort is the input of DescribeService. It is a port of a Kubernetes Service or of a mesh hostname.
type ServicePort struct {
	Number uint16
	// Balancing holds the Service's settings, and its pods' settings where it has none.
	Balancing annotation.Balancing
	// Overridden has those settings instead if the Service has session affinity.
	Overridden annotation.Balancing
	// Sticky is the sticky value that the annotations ask for, even if it has no effect.
	Sticky model.Stickiness
	// RawTCP is set if the mesh does not read the port's requests.
	RawTCP bool
	// IsBypassed is set if the mesh does not carry the port's calls.
	IsBypassed bool
	Failover   Failover
}

// DescribePod returns the settings that a pod's own Envoy applies to its ports. They apply to all calls through the mesh.
func DescribePod(p Pod) (rows Rows) {
	for _, d := range listDefinitions() {
		if d.describePod != nil {
			rows = append(rows, d.describePod(p)...)
		}
	}
	for i, r := range rows {
		if p.IsRefused && r.State != Expired {
			rows[i].State = Ineffective
		}
	}
	return rows
}

// DescribeService returns the settings that a caller's Envoy applies to a port of a Service.
func DescribeService(p ServicePort) (rows Rows) {
	for _, d := range listDefinitions() {
		if d.describeService != nil {
			rows = append(rows, d.describeService(p)...)
		}
	}
	for i, r := range rows {
		rows[i].Port = p.Number
		if p.IsBypassed && r.State == Active {
			rows[i].State = Ineffective
		}
	}
	return rows
}

// State says whether a setting affects calls.
type State string

// The states.
const (
	Active State = "active"
	// Off means that an annotation asks for the default, as "off" and "round-robin" do.
	Off State = "off"
	// DryRun means that the setting only counts calls.
	DryRun State = "dry-run"
	// Standby means that the setting takes effect when it is needed.
	Standby     State = "standby"
	Expired     State = "expired"
	Ineffective State = "ineffective"
)

// Row describes one setting of one port. A setting that no annotation mentions has no row.
type Row struct {
	// Port is the pod's port or the Service's port, depending on which was described.
	Port uint16 `json:"port"`
	// Key identifies the setting by its annotation on a pod or a Service, even if the value comes from a Namespace.
	Key string `json:"key"`
	// Name and Text form a phrase, such as "slow start" and "over 30s". Text may be empty.
	Name  string `json:"name"`
	Text  string `json:"text,omitempty"`
	State State  `json:"state"`
	// IsDisruptive is set if the setting makes calls fail or wait on purpose.
	IsDisruptive bool `json:"isDisruptive,omitempty"`
	// PinsRequests is set if the setting keeps related requests on one pod.
	PinsRequests bool `json:"pinsRequests,omitempty"`
	// Note tells the user what to expect.
	Note string `json:"note,omitempty"`
	// Cause is a probable mistake that limits the setting's effect, and Fix corrects it.
	Cause string `json:"cause,omitempty"`
	Fix   string `json:"fix,omitempty"`
}

// String returns the name and the text, and the state unless they imply it.
func (r Row) String() string {
	text := strings.TrimSpace(r.Name + " " + r.Text)
	if r.State == Standby || r.State == Expired || r.State == Ineffective {
		text += " (" + string(r.State) + ")"
	}
	return text
}

// Rows are the settings of one or more ports.
type Rows []Row

// Select returns the rows for which keep is true.
func (rs Rows) Select(keep func(Row) bool) (kept Rows) {
	for _, r := range rs {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// SelectPort returns the rows of one port.
func (rs Rows) SelectPort(number uint16) Rows {
	return rs.Select(func(r Row) bool { return r.Port == number })
}

// SelectStates returns the rows that have one of the states.
func (rs Rows) SelectStates(states ...State) Rows {
	return rs.Select(func(r Row) bool { return slices.Contains(states, r.State) })
}

// HasKey reports whether a row describes the setting with this key.
func (rs Rows) HasKey(key string) bool {
	return slices.ContainsFunc(rs, func(r Row) bool { return r.Key == key })
}

// String returns the rows on one line.
func (rs Rows) String() string {
	texts := make([]string, len(rs))
	for i, r := range rs {
		texts[i] = r.String()
	}
	return strings.Join(texts, ", ")
}

// NeedsAttention reports whether a setting has no effect, or less effect than its author probably expects.
func (rs Rows) NeedsAttention() bool {
	return slices.ContainsFunc(rs, func(r Row) bool { return r.State == Ineffective || r.Cause != "" })
}

// ListNotes returns the rows' causes with their fixes, and their notes, without repeats.
func (rs Rows) ListNotes() (notes []string) {
	for _, r := range rs {
		if r.Cause != "" {
			notes = append(notes, r.Cause+": "+r.Fix)
		}
		if r.Note != "" && !slices.Contains(notes, r.Note) {
			notes = append(notes, r.Note)
		}
	}
	return notes
}
