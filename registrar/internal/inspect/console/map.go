package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/console/graph"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// These limits keep a map readable. The page says how much it leaves out.
const (
	maxCards, maxEdges = 30, 60
	// maxRows limits the ports of a card.
	maxRows = 8
	// maxDetailedCards is the highest number of cards that also show the ports without calls.
	maxDetailedCards = 15
	// maxStrays limits the names that belong to no service.
	maxStrays = 3
	// maxPrefixedName is the length of the longest caller that leaves room for "from" in a label.
	maxPrefixedName = 11
)

// The room and the font size for a card's name, and for a line of an edge's label.
const (
	nameWidth, nameSize   = graph.CardWidth - 22, 13
	labelWidth, labelSize = graph.LabelWidth - 6, 10.5
)

// mapView is the data for the template "map".
type mapView struct {
	Width, Height int
	Frames        []frameView
	Cards         []cardView
	Edges         []edgeView
	// Omitted is the number of edges that do not fit.
	Omitted int
	// Destinations are the outside destinations on a service's map.
	Destinations list[outsideRow]
}

// CountColumns returns the map's width in typical columns, by which the style sheet limits how far the map shrinks.
func (m *mapView) CountColumns() int { return (m.Width + 150) / (graph.CardWidth + 150) }

type frameView struct {
	graph.Rect
	Title svgText
	URL   string
}

type cardView struct {
	graph.Rect
	Key, URL, Class string
	Name            svgText
	Notes           []noteView
	Rows            []rowView
	// Problem is the first row of "Needs attention" about the card.
	Problem string
	// Top is the index of the card to which this card is attached, or else its own index.
	Top int
	// Stack surrounds the card and its attached cards. It is empty if there are none.
	Stack graph.Rect
}

// numbersWidth is the room for a port with two numbers and its protocol.
const numbersWidth = 84

// rowView is a row of a card. Its position is within the card.
type rowView struct {
	graph.Rect
	Port, Protocol         string
	Detail, Class, Callers string
	// Numbers is set if the port has two numbers. Its Length includes the protocol.
	Numbers svgText
}

type edgeView struct {
	graph.Route
	*edge
	From, To          int
	URL, Title, Class string
	// Weight is from 1 to 3, and grows with the rate.
	Weight int
	Lines  []labelLine
}

// labelLine is a line of an edge's label. Y is its baseline, within the label.
type labelLine struct {
	svgText
	Y     int
	State state
}

// cardKey identifies a card. A stray name never shares the card of a service.
type cardKey struct {
	group, name string
	stray       bool
}

// The groups of cards that are not in a namespace. A namespace's name has no spaces.
const (
	groupOutside      = "outside the mesh"
	groupPeers        = "other meshes"
	groupStrays       = "no known service"
	groupDestinations = "outside destinations"
)

func newCardKey(name string, stray bool) cardKey {
	switch {
	case stray:
		return cardKey{groupStrays, name, true}
	case name == outsideCaller || name == unidentifiedCaller:
		return cardKey{group: groupOutside, name: name}
	}
	return cardKey{group: cmp.Or(extractNamespace(name), groupPeers), name: name}
}

func (e *edge) findTargetCard() cardKey {
	if e.leaving != nil {
		return cardKey{groupDestinations, e.Service, true}
	}
	return newCardKey(e.Service, e.Stray)
}

// selection holds the edges of a map, and the called ports of each card.
type selection struct {
	edges   []*edge
	ports   map[cardKey][]string
	omitted int
	// full is set if an edge was omitted because the map as a whole has no room.
	full         bool
	destinations list[outsideRow]
}

// selectForMap chooses the edges that fit on a map, the most urgent first. Refusals and connections from
// outside the mesh are dropped once they have stopped.
func selectForMap(edges []*edge) selection {
	s := selection{ports: map[cardKey][]string{}}
	edges = slices.DeleteFunc(slices.Clone(edges), func(e *edge) bool { return !e.hasFlow && !e.IsPlaintext() && !e.NeedsAttention() })
	slices.SortStableFunc(edges, func(a, b *edge) int { return cmp.Or(compareUrgency(a, b), cmp.Compare(a.State(), b.State())) })
	strays := 0
	for _, e := range edges {
		from, to := e.findCallerCard(), newCardKey(e.Service, e.Stray)
		cards := len(s.ports)
		for _, key := range slices.Compact([]cardKey{from, to}) {
			if _, ok := s.ports[key]; !ok {
				cards++
			}
		}
		newRow := !slices.Contains(s.ports[to], e.Port)
		switch {
		case e.Stray && strays == maxStrays, newRow && len(s.ports[to]) == maxRows:
			s.omitted++
			continue
		case cards > maxCards || len(s.edges) == maxEdges:
			s.omitted, s.full = s.omitted+1, true
			continue
		case e.Stray:
			strays++
		}
		s.edges, s.ports[from] = append(s.edges, e), slices.Clip(s.ports[from])
		if newRow {
			s.ports[to] = append(s.ports[to], e.Port)
		}
	}
	slices.SortFunc(s.edges, compareEdges) // a change of state must not change the layout
	return s
}

// drawMap lays out a selection, and marks the card of the current service. It returns nil if there are no edges.
func (v *view) drawMap(s selection, current string) *mapView {
	if len(s.edges) == 0 {
		return nil
	}
	m := &mapView{Omitted: s.omitted, Destinations: s.destinations}
	v.addRoutedCards(s.ports)
	keys, cards := slices.SortedFunc(maps.Keys(s.ports), v.compareCards(s.ports)), []graph.Card{}
	for _, key := range keys {
		c, top := v.describeCard(key, s.ports[key], len(keys) <= maxDetailedCards), v.findTopCard(key, s.ports)
		if i := slices.IndexFunc(v.attention, func(a attention) bool { return a.Service == key.name && a.State < plaintext }); i >= 0 && !key.stray {
			c.Class, c.Problem = v.attention[i].State.String(), v.attention[i].Subject+": "+v.attention[i].Cause
		}
		if key.name == current && !key.stray {
			c.Class = "current"
		}
		if top.group != key.group {
			c.Name.Text = key.name
		}
		c.Top = slices.Index(keys, top)
		v.noteService(&c, key)
		c.Notes = v.appendShares(c.Notes, key, s.ports)
		v.notePorts(&c, key)
		m.Cards, cards = append(m.Cards, c), append(cards, graph.Card{Group: key.group, Notes: len(c.Notes), Rows: len(c.Rows), IsAttached: top != key})
	}
	var edges []graph.Edge
	for _, e := range s.edges {
		out := describeEdge(e)
		out.From, out.To = slices.Index(keys, e.findCallerCard()), slices.Index(keys, e.findTargetCard())
		to := &m.Cards[out.To]
		if s := e.State(); (s == failing && e.hasAlarm || s == slow) && (to.Class == "" || to.Class == slow.String()) {
			to.Class = s.String()
		}
		row := slices.IndexFunc(to.Rows, func(r rowView) bool { return r.Port == e.Port })
		m.Edges, edges = append(m.Edges, out), append(edges, graph.Edge{From: out.From, To: out.To, Row: row, Lines: len(out.Lines)})
	}
	m.applyLayout(graph.Arrange(cards, edges))
	m.fitNames()
	return m
}

// fitNames shortens the names of the cards, the frames and the callers, and keeps each kind distinct.
func (m *mapView) fitNames() {
	var cards, frames, callers []*svgText
	for i := range m.Cards {
		cards = append(cards, &m.Cards[i].Name)
	}
	for i := range m.Frames {
		frames = append(frames, &m.Frames[i].Title)
	}
	for _, e := range m.Edges {
		if e.leaving == nil && e.HasCaller() {
			callers = append(callers, &e.Lines[len(e.Lines)-1].svgText)
		}
	}
	fitDistinct(cards, nameWidth, nameSize)
	fitDistinct(frames, graph.CardWidth, 11)
	fitDistinct(callers, labelWidth, labelSize)
}

func (m *mapView) applyLayout(l graph.Layout) {
	m.Width, m.Height = l.Width, l.Height
	for i, box := range l.Cards {
		c := &m.Cards[i]
		c.Rect = box.Rect
		for j, row := range box.Rows {
			c.Rows[j].Rect = row
		}
		if c.Top != i {
			top := &m.Cards[c.Top]
			top.Stack = graph.Rect{X: top.X - 3, Y: top.Y - 3, Width: top.Width + 6, Height: c.Y + c.Height - top.Y + 6}
		}
	}
	for i := range m.Edges {
		m.Edges[i].Route = l.Routes[i]
	}
	for _, f := range l.Frames {
		out := frameView{Rect: f.Rect, Title: svgText{Text: f.Group}}
		if !strings.Contains(f.Group, " ") {
			out.URL = "/?namespace=" + url.QueryEscape(f.Group)
		}
		m.Frames = append(m.Frames, out)
	}
	// Colored edges are drawn last, over the trunk that they share. The keyboard otherwise visits edges from left to right.
	slices.SortStableFunc(m.Edges, func(a, b edgeView) int {
		return cmp.Or(compareUrgency(b.edge, a.edge), a.Label.X-b.Label.X, a.Label.Y-b.Label.Y)
	})
}

// describeCard returns a card with a row for each called port, and if it is detailed, for as many other ports as fit.
func (v *view) describeCard(key cardKey, called []string, detailed bool) cardView {
	name := key.name
	c := cardView{Key: key.name, Class: "ghost"}
	s := &serviceView{}
	switch _, err := netip.ParseAddr(name); {
	case key.group == groupDestinations:
		c.Class = "leaving"
	case key.stray && err == nil:
		name = "unknown address"
	case key.stray && strings.Count(name, ".") > 1: // hostnames differ at their start
		name = strings.Join(strings.SplitN(name, ".", 3)[:2], ".") + "…"
	case !key.stray && key.group != groupOutside && v.services[name] == nil: // a route's backend that does not exist
		name = strings.TrimPrefix(name, key.group+"/")
	case !key.stray && key.group != groupOutside:
		s, c.Class, c.URL = v.services[key.name], "", formatServiceURL(key.name)
		name = strings.TrimPrefix(s.Name(), "spiffe://")
	}
	c.Name.Text = cmp.Or(name, "no name")
	ports, more := slices.Clone(called), 0
	for _, p := range s.Ports {
		switch {
		case slices.Contains(called, p.Port) || !detailed:
		case len(ports) < maxRows && !p.Unlisted:
			ports = append(ports, p.Port)
		default:
			more++
		}
	}
	slices.SortFunc(ports, traffic.ComparePorts)
	for _, port := range ports {
		c.Rows = append(c.Rows, s.describeRow(port))
	}
	if more > 0 {
		c.Rows = append(c.Rows, rowView{Port: "…", Detail: text.FormatCount(more, "more port")})
	}
	return c
}

// notePorts adds a note for each of the card's ports that has failed over or has an injected fault. A row has no room for that.
func (v *view) notePorts(c *cardView, key cardKey) {
	s := v.services[key.name]
	if s == nil || key.stray {
		return
	}
	for _, row := range c.Rows {
		p := cmp.Or(s.byPort[row.Port], &portView{})
		if faults := p.PodSettings.Select(func(r setting.Row) bool { return r.IsDisruptive }); len(faults) > 0 {
			c.Notes = appendNote(c.Notes, "warning", faults[0].Name+" on "+p.Port, faults.String())
		}
		if p.FailedOverTo != "" {
			c.Notes = appendNote(c.Notes, p.Readiness(), "port "+p.Port+" to "+p.FailedOverTo, "Port "+p.Port+" has failed over to the peer "+p.FailedOverTo)
		}
	}
}

func (s *serviceView) describeRow(port string) rowView {
	row, p := rowView{Port: port}, s.byPort[port]
	if p != nil {
		row.Protocol = p.Protocol
		if i := slices.IndexFunc(p.MayCall, callersView.IsRestricted); i >= 0 {
			row.Callers = p.MayCall[i].Callers
		}
	}
	if numbers := s.formatNumbers(port); numbers != port {
		row.Numbers = svgText{numbers, fitText(numbers+" "+row.Protocol, numbersWidth, 12).Length}
	}
	switch {
	case p != nil && p.Routed && p.Pods == 0:
		row.Detail = "routed"
	case p != nil && !p.Unlisted:
		row.Detail, row.Class = fmt.Sprintf("%d/%d ready", p.Ready, p.Pods), p.Readiness()
	case p != nil && p.ByAddress:
		row.Detail = "pod IP"
	case len(s.Service.Ports) > 0 && port != "":
		row.Detail = "undeclared"
	}
	return row
}

// describeEdge returns an edge with its label. The label states in words what the edge's color and dashes show.
func describeEdge(e *edge) edgeView {
	if e.leaving != nil {
		return describeOutsideEdge(e)
	}
	out := edgeView{edge: e, URL: formatServiceURL(e.Service), Weight: 1, Title: e.Caller + " → " + e.Target()}
	out.addNumbers()
	if e.State() == failing {
		out.addLine(failing, formatShare(e.Calls.Failed())+" failed")
		if !e.hasAlarm {
			out.Class = "minor"
		}
	}
	if e.RefusedRate() > 0 {
		out.addLine(refused, formatRate(e.RefusedRate())+" refused")
	}
	if e.IsSlow {
		out.addLine(slow, "slow · "+formatSeconds(e.Calls.P95()))
	}
	if e.IsPlaintext() {
		out.addLine(plaintext, "plaintext")
	}
	if e.HasCaller() {
		caller := strings.TrimPrefix(e.Caller, extractNamespace(e.Service)+"/")
		if len(caller) <= maxPrefixedName {
			caller = "from " + caller
		}
		out.addLine(idle, "")
		out.Lines[len(out.Lines)-1].Text = caller // fitNames shortens it
	}
	for _, rate := range []float64{10, 100} {
		if e.Rate() >= rate {
			out.Weight++
		}
	}
	if e.NeedsAttention() {
		out.Title += ": " + e.Why
	}
	if e.HasCaller() && e.State() <= plaintext && e.State() != slow {
		out.URL = e.ExplainURL()
	} else if e.Stray {
		out.URL = "/refused"
	}
	return out
}

// addNumbers adds the line with the rate and the latency, or with the connections if there is no rate.
func (e *edgeView) addNumbers() {
	numbers := formatRate(e.Rate())
	if p95 := e.Calls.P95(); p95 > 0 { // raw TCP has none
		numbers += " · " + formatSeconds(p95)
	}
	switch {
	case e.State() <= slow && !e.IsOutside(): // the problem's figure takes this line, so that the label does not grow
		e.Title += " (" + numbers + ")"
	case e.Bypassing > 0 && e.Admitted == 0 && e.Rate() == 0:
		e.addLine(active, fmt.Sprint(e.Bypassing, " open"))
	case e.IsOutside() && e.Admitted == 0:
		e.addLine(idle, fmt.Sprint(e.Rejected, " refused"))
	case e.IsOutside():
		e.addLine(active, fmt.Sprint(e.Admitted, " total"))
	case !e.IsMeasured():
		e.addLine(unmeasured, unknown)
	case e.Rate() == 0 && e.Calls.HidesCalls():
		e.addLine(active, fmt.Sprint(e.Calls.Open, " open"))
		if e.Calls.HasByteRate() {
			e.addLine(active, formatByteRate(e.Calls.ByteRate()))
		}
	case e.Calls.Incomplete || e.Calls.Uncounted:
		e.addLine(active, "≥ "+numbers)
	default:
		e.addLine(max(e.State(), active), numbers)
	}
}

func (e *edgeView) addLine(s state, words string) {
	e.Lines = append(e.Lines, labelLine{fitText(words, labelWidth, labelSize), (len(e.Lines) + 1) * graph.LineHeight, s})
}

func formatServiceURL(key string) string { return "/service?name=" + url.QueryEscape(key) }
