package graph

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// pin is where edges are horizontal in a column: as they leave a card, pass in a lane, or arrive through a label.
type pin struct {
	column, y int
	// slack is how far y may move.
	slack int
}

// trunk is the vertical line that joins the pins of one card's edges in a channel. Channel n is to the left of column n.
type trunk struct {
	left, right        []*pin
	top, bottom, track int
}

// wiring holds the courses of all edges, and the horizontal positions that their trunks leave to the columns.
type wiring struct {
	// courses holds each edge's pins, from its source to its target.
	courses [][]*pin
	// trunks is indexed by channel and card.
	trunks            [maxColumns + 1][]trunk
	channelX, columnX [maxColumns + 1]int
	width             int
}

func newWiring(p *plan, edges []Edge) *wiring {
	w := &wiring{courses: p.planCourses(edges)}
	for channel := range w.trunks {
		w.trunks[channel] = make([]trunk, len(p.cards))
	}
	for i, course := range w.courses {
		for hop := range len(course) - 1 {
			channel := findChannel(course, hop)
			t := &w.trunks[channel][edges[i].From]
			for _, end := range course[hop : hop+2] {
				side := &t.right
				if end.column < channel {
					side = &t.left
				}
				if !slices.Contains(*side, end) {
					*side = append(*side, end)
				}
			}
		}
	}
	for _, trunks := range slices.Backward(w.trunks[:]) {
		separatePins(trunks)
	}
	x := margin
	for channel := range p.columns + 1 {
		w.channelX[channel] = x + lineSpacing
		x += lineSpacing * assignTracks(w.trunks[channel])
		w.width = x + margin
		if slices.ContainsFunc(w.trunks[channel], func(t trunk) bool { return t.right != nil }) {
			x += lineSpacing + LabelWidth
		}
		w.columnX[channel] = x + groupPadding
		x += CardWidth + 2*groupPadding
	}
	return w
}

// planCourses returns the pins of each edge. Edges arrive at a row in the order of where they come from, so that they do
// not cross.
func (p *plan) planCourses(edges []Edge) [][]*pin {
	courses, order := make([][]*pin, len(edges)), make([]int, len(edges))
	exits, lanes := map[int]*pin{}, map[*item]*pin{}
	for i, e := range edges {
		c := p.cards[e.From]
		exits[e.From] = cmp.Or(exits[e.From], &pin{c.item.column, c.item.y + c.top + c.height/2, c.height/2 - lineSpacing})
		courses[i], order[i] = []*pin{exits[e.From]}, i
		for _, lane := range p.lanes[i] {
			lanes[lane] = cmp.Or(lanes[lane], &pin{lane.column, lane.y + laneHeight/2, (laneHeight - lineSpacing) / 2})
			courses[i] = append(courses[i], lanes[lane])
		}
	}
	locateOrigin := func(i int) int { return courses[i][len(courses[i])-1].y }
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(locateOrigin(a), locateOrigin(b)) })
	used := map[[2]int]int{}
	for _, i := range order {
		e := edges[i]
		c, row := p.cards[e.To], [2]int{e.To, e.Row}
		courses[i] = append(courses[i], &pin{column: c.item.column, y: c.item.y + c.top + c.rows[e.Row].Y + used[row] + e.measureSlot()/2})
		used[row] += e.measureSlot()
	}
	return courses
}

// findChannel returns the channel between a course's pin and the next pin. An edge that does not lead to the right turns
// back after its first pin.
func findChannel(course []*pin, hop int) int {
	if hop > 0 && course[hop].column <= course[0].column {
		return course[hop].column
	}
	return course[hop].column + 1
}

// separatePins moves each pin on the left of a channel in line with a pin of its trunk on the right, or else away from
// all of them. The slack of a lane is enough for half of lineSpacing, so two trunks never have a pin at the same height.
func separatePins(trunks []trunk) {
	for _, t := range trunks {
		for _, p := range t.left {
			best, bestScore := p.y, 0
			for y := p.y - p.slack; y <= p.y+p.slack; y++ {
				distance := 2 * cornerRadius
				for _, other := range trunks {
					for _, o := range other.right {
						distance = min(distance, max(o.y-y, y-o.y))
					}
				}
				if slices.ContainsFunc(t.right, func(o *pin) bool { return o.y == y }) {
					distance = 3 * cornerRadius
				}
				if score := distance<<16 - max(p.y-y, y-p.y); score > bestScore {
					best, bestScore = y, score
				}
			}
			p.y = best
		}
	}
}

// assignTracks orders a channel's trunks so that few edges cross, and returns the number of tracks. Trunks share a track
// only if they are far apart.
func assignTracks(trunks []trunk) (tracks int) {
	var waiting, placed []*trunk
	for i := range trunks {
		t := &trunks[i]
		if pins := slices.SortedFunc(slices.Values(slices.Concat(t.left, t.right)), func(a, b *pin) int { return a.y - b.y }); len(pins) > 0 {
			t.top, t.bottom, waiting = pins[0].y, pins[len(pins)-1].y, append(waiting, t)
		}
	}
	measureCost := func(t *trunk) (cost int) { // of placing t before the other waiting trunks, instead of after them
		for _, o := range waiting {
			cost += o.countCrossed(t.right) + t.countCrossed(o.left) - t.countCrossed(o.right) - o.countCrossed(t.left)
		}
		return cost
	}
	for len(waiting) > 0 {
		t := slices.MinFunc(waiting, func(a, b *trunk) int { return measureCost(a) - measureCost(b) })
		for _, o := range placed {
			if t.top < t.bottom && o.top < o.bottom && t.top < o.bottom+laneHeight && o.top < t.bottom+laneHeight {
				t.track = max(t.track, o.track+1)
			}
		}
		waiting, placed = slices.DeleteFunc(waiting, func(o *trunk) bool { return o == t }), append(placed, t)
		tracks = max(tracks, t.track+1)
	}
	return tracks
}

// countCrossed returns the number of pins whose lines would cross the trunk or run close to its ends.
func (t *trunk) countCrossed(pins []*pin) (n int) {
	for _, p := range pins {
		if t.top-lineSpacing < p.y && p.y < t.bottom+lineSpacing {
			n++
		}
	}
	return n
}

// drawRoute joins an edge's pins along their trunks, with round corners. These distinguish a branch from a crossing.
func (w *wiring) drawRoute(e Edge, course []*pin) Route {
	var d strings.Builder
	fmt.Fprintf(&d, "M%d %d", w.columnX[course[0].column]+CardWidth, course[0].y)
	for hop, to := range course[1:] {
		from, channel := course[hop], findChannel(course, hop)
		x := w.channelX[channel] + lineSpacing*w.trunks[channel][e.From].track
		if radius := min(cornerRadius, max(to.y-from.y, from.y-to.y)/2); from.y != to.y {
			locateCorner := func(p *pin) int { return x + radius*cmp.Compare(w.columnX[p.column], x) }
			dy := radius * cmp.Compare(to.y, from.y)
			fmt.Fprintf(&d, "H%dQ%d %d %d %dV%dQ%d %d %d %d", locateCorner(from), x, from.y, x, from.y+dy, to.y-dy, x, to.y, locateCorner(to), to.y)
		}
	}
	last, height := course[len(course)-1], e.Lines*LineHeight+labelPadding
	end := Point{w.columnX[last.column], last.y}
	fmt.Fprintf(&d, "H%d", end.X-arrowLength)
	return Route{d.String(), end, Rect{end.X - groupPadding - LabelWidth, end.Y - height/2, LabelWidth, height}}
}
