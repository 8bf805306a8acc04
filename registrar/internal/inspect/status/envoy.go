package status

import (
	"fmt"
	"io"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Envoy is an xDS stream and its client.
type Envoy struct {
	Stream  string    `json:"stream"`
	Node    string    `json:"node"`
	Agent   string    `json:"agent"`
	Since   time.Time `json:"since"`
	Pending int       `json:"pending"`
	// Unused is the number of on-demand clusters to which the client subscribes although it does not have them. It is 0
	// for an Envoy that has been replaced.
	Unused int `json:"unused,omitempty"`
	// Other is true for a client that is not this node's Envoy, such as a debugging tool.
	Other bool `json:"other,omitempty"`
	// Admin is the path of the Envoy's admin interface.
	Admin string `json:"admin,omitempty"`
	// Release is the version of Portolan that started the Envoy, or empty for v0.6.0.
	Release string `json:"release,omitempty"`
	// Waiting says why a new Envoy gets no listeners from this registrar.
	Waiting string `json:"waiting,omitempty"`
	// Kept is the number of listeners that the Envoy keeps from another release than this registrar's.
	Kept int `json:"kept,omitempty"`
	// Draining is true if another Envoy has replaced this Envoy. Left lists what still uses it.
	Draining bool             `json:"draining,omitempty"`
	Left     []model.EnvoyUse `json:"left,omitempty"`
}

// formatName returns the name that OldEnvoy.Name would have, because all Envoys of a node have the same Node.
func (e Envoy) formatName() string {
	if e.Admin == "" {
		return e.Node
	}
	return strings.TrimSuffix(path.Base(e.Admin), ".sock")
}

// printEnvoys prints a line for each stream.
func (doc Document) printEnvoys(t io.Writer) {
	if !slices.ContainsFunc(doc.Envoy, func(e Envoy) bool { return !e.Other }) {
		printParagraph(t, "Envoy: none is connected")
	}
	for _, e := range doc.Envoy {
		who := "Envoy"
		if e.Other {
			who = "not this node's Envoy:"
		}
		printParagraph(t, fmt.Sprintf("%s %s (%s): %s stream since %s, %d pending", who, e.formatName(), e.Agent, e.Stream, e.Since.Format(time.RFC3339), e.Pending))
		switch {
		case e.Draining:
			printParagraph(t, "  another Envoy has replaced it; "+doc.describeUses(e.Left))
		case e.Waiting != "":
			printParagraph(t, "  "+e.Waiting)
		case e.Kept > 0:
			printParagraph(t, "  it keeps "+text.FormatCount(e.Kept, "listener")+" of another release")
		}
	}
	for _, e := range doc.OldEnvoys {
		printParagraph(t, e.Describe())
	}
}

// describeUses describes what still uses a draining Envoy.
func (doc Document) describeUses(left []model.EnvoyUse) string {
	if len(left) == 0 {
		return "no request or raw TCP connection is left"
	}
	var parts []string
	counts := map[string]int{}
	for _, u := range left {
		target := doc.nameTarget(u)
		if counts[target] == 0 {
			parts = append(parts, target)
		}
		counts[target] += u.Count
	}
	for i, target := range parts {
		parts[i] = text.FormatCount(counts[target], "call") + " to " + target
	}
	return "requests and raw TCP connections left: " + strings.Join(parts, ", ")
}

// nameTarget replaces an attachment with its pod, and a ClusterIP with its Service.
func (doc Document) nameTarget(u model.EnvoyUse) string {
	if u.Attachment != "" {
		if i := slices.IndexFunc(doc.Attachments, func(a Attachment) bool { return a.Attachment == u.Attachment }); i >= 0 {
			return "port " + u.Port + " of " + doc.Attachments[i].Namespace + "/" + doc.Attachments[i].Pod
		}
		return "port " + u.Port + " of " + u.Attachment
	}
	if at, err := netip.ParseAddrPort(u.Called); err == nil {
		if i := slices.IndexFunc(doc.KubeServices, func(s KubeService) bool { return slices.Contains(s.ClusterIPs, at.Addr()) }); i >= 0 {
			return fmt.Sprint(doc.KubeServices[i].Service, ":", at.Port())
		}
	}
	return u.Called
}
