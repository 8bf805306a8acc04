package graph

import (
	"cmp"
	"slices"
)

// item takes up part of a column. It is a card with its attached cards and its spacing, or a lane in which the edges
// of one card pass the column.
type item struct {
	column, y, height int
	block             *block
	links             []link
	// wanted is the y at which the item's edges would be closest to horizontal.
	wanted int
}

// link is a part of an edge. It is horizontal if the item's y is other.y plus offset.
type link struct {
	other  *item
	offset int
}

// block is a rectangle of items that move together: a group, or the lanes of an edge between two groups.
type block struct {
	group       string
	framed      bool
	first, last int // columns
	y, height   int
	stacks      [maxColumns][]*item
	wanted      int
}

// card is a part of an item, which starts at top.
type card struct {
	item        *item
	top, height int
	rows        []Rect
}

// laneKey identifies a lane by the card whose edges use it.
type laneKey struct {
	from, column int
	block        *block
}

// plan is a layout in progress.
type plan struct {
	cards  []card
	blocks []*block
	// lanes holds each edge's lanes, from its source to its target.
	lanes           [][]*item
	sharedLanes     map[laneKey]*item
	columns, height int
}

func newPlan(cards []Card, edges []Edge) *plan {
	columns := assignColumns(len(cards), redirectAttached(cards, edges))
	p := &plan{columns: slices.Max(columns) + 1, sharedLanes: map[laneKey]*item{}}
	groups := map[string]*block{}
	var it *item
	for i, c := range cards {
		if !c.IsAttached {
			if groups[c.Group] == nil {
				groups[c.Group] = p.addBlock(columns[i])
				groups[c.Group].group, groups[c.Group].framed = c.Group, true
			}
			it = groups[c.Group].addItem(columns[i], cardSpacing)
		}
		out := card{item: it, top: it.height - cardSpacing/2, height: HeaderHeight + c.Notes*NoteHeight}
		for row := range c.Rows {
			slots := 0
			for _, e := range edges {
				if e.To == i && e.Row == row {
					slots += e.measureSlot()
				}
			}
			out.rows = append(out.rows, Rect{0, out.height, CardWidth, max(slots, rowHeight)})
			out.height += out.rows[row].Height
		}
		p.cards, it.height = append(p.cards, out), it.height+out.height
	}
	for _, e := range edges {
		p.lanes = append(p.lanes, p.addLanes(e))
	}
	return p
}

func (p *plan) addBlock(column int) *block {
	p.blocks = append(p.blocks, &block{first: column, last: column})
	return p.blocks[len(p.blocks)-1]
}

func (b *block) addItem(column, height int) *item {
	it := &item{column: column, height: height, block: b}
	b.first, b.last, b.stacks[column] = min(b.first, column), max(b.last, column), append(b.stacks[column], it)
	return it
}

// addLanes reserves a lane in each column that an edge passes. An edge that does not lead to the right also passes the
// columns of both cards, because it leaves on the right and arrives on the left.
func (p *plan) addLanes(e Edge) []*item {
	source, target := p.cards[e.From], p.cards[e.To]
	from, to, row := source.item, target.item, target.rows[e.Row]
	first, stop, step := from.column+1, to.column, 1
	offset, arrival := source.top+source.height/2, target.top+row.Y+row.Height/2
	if to.column <= from.column {
		first, stop, step = from.column, to.column-1, -1
		offset, arrival = from.height, to.height // it passes below its cards, next to their rows
	}
	var lanes []*item
	var between *block
	previous := from
	for column := first; column != stop; column += step {
		b := from.block
		if column < b.first || column > b.last {
			b = to.block
		}
		if column < b.first || column > b.last {
			if between == nil {
				between = p.addBlock(column)
			}
			b = between
		}
		key := laneKey{e.From, column, b}
		if p.sharedLanes[key] == nil {
			p.sharedLanes[key] = b.addItem(column, laneHeight)
		}
		lane := p.sharedLanes[key]
		connectItems(previous, lane, offset-laneHeight/2)
		lanes, previous, offset = append(lanes, lane), lane, laneHeight/2
	}
	connectItems(previous, to, offset-arrival)
	return lanes
}

func connectItems(from, to *item, offset int) {
	from.links, to.links = append(from.links, link{to, -offset}), append(to.links, link{from, offset})
}

// place sets every y. In each round, blocks and then items move toward their neighbors. This is the barycenter
// heuristic, which removes most crossings.
func (p *plan) place() {
	for _, b := range p.blocks {
		for _, stack := range b.stacks {
			height := 0
			for _, it := range stack {
				height += it.height
			}
			b.height = max(b.height, height)
		}
		if b.framed {
			b.height += groupTitle + groupSpacing
		}
		for column := range p.columns {
			b.packColumn(column)
		}
	}
	for round := range placementRounds {
		if round < placementRounds/2 {
			p.stackBlocks(round > 0)
		}
		p.slideBlocks()
		// The later rounds keep the order, so that the positions converge.
		p.sweepColumns(2*(round%2)-1, round < placementRounds/2)
	}
}

// sweepColumns moves the items of one column after another. direction is 1 for left to right, or -1. To reorder items,
// it considers only the columns that it has already swept.
func (p *plan) sweepColumns(direction int, reorder bool) {
	for column := max(0, -direction*(p.columns-1)); column >= 0 && column < p.columns; column += direction {
		counts := func(other *item) bool { return !reorder || direction*(other.column-column) <= 0 }
		for _, b := range p.blocks {
			for _, it := range b.stacks[column] {
				it.wanted = it.y + measurePull([]*item{it}, counts)
			}
			if reorder {
				sortItems(b.stacks[column])
			}
			b.packColumn(column)
		}
	}
}

// measurePull returns the mean distance by which items must move to make their links horizontal. It considers only the
// links to items that count.
func measurePull(items []*item, counts func(*item) bool) int {
	sum, n := 0, 0
	for _, it := range items {
		for _, l := range it.links {
			if counts(l.other) {
				sum, n = sum+l.other.y+l.offset-it.y, n+1
			}
		}
	}
	return sum / max(n, 1)
}

func (b *block) measurePull() int {
	return measurePull(b.listItems(), func(other *item) bool { return other.block != b })
}

func (b *block) listItems() []*item { return slices.Concat(b.stacks[:]...) }

func (b *block) moveTo(y int) {
	for _, it := range b.listItems() {
		it.y += y - b.y
	}
	b.y = y
}

func (b *block) packColumn(column int) {
	top, bottom := b.y, b.y+b.height
	if b.framed {
		top, bottom = top+groupSpacing/2+groupTitle, bottom-groupSpacing/2
	}
	packItems(b.stacks[column], top, bottom)
}

// stackBlocks moves each block as far up as the blocks before it allow, and sets the plan's height.
func (p *plan) stackBlocks(reorder bool) {
	if reorder {
		for _, b := range p.blocks {
			b.wanted = b.y + b.height/2 + b.measurePull()
		}
		slices.SortStableFunc(p.blocks, func(a, b *block) int { return cmp.Compare(a.wanted, b.wanted) })
	}
	var bottoms [maxColumns]int
	for _, b := range p.blocks {
		b.moveTo(slices.Max(bottoms[b.first : b.last+1]))
		for column := b.first; column <= b.last; column++ {
			bottoms[column] = b.y + b.height
		}
	}
	p.height = slices.Max(bottoms[:])
}

// slideBlocks moves each block toward its neighbors, within the free space above and below it.
func (p *plan) slideBlocks() {
	for i, b := range slices.Backward(p.blocks) {
		top, bottom := 0, p.height
		for j, o := range p.blocks {
			switch {
			case o.last < b.first || o.first > b.last:
			case j < i:
				top = max(top, o.y+o.height)
			case j > i:
				bottom = min(bottom, o.y)
			}
		}
		b.moveTo(max(top, min(b.y+b.measurePull(), bottom-b.height)))
	}
}

// sortItems sorts items by the wanted positions of their centers.
func sortItems(items []*item) {
	slices.SortStableFunc(items, func(a, b *item) int { return cmp.Compare(2*a.wanted+a.height, 2*b.wanted+b.height) })
}

// packItems places items in order between top and bottom, without overlap and as close to their wanted positions as
// possible. Items that would overlap are merged into a run that moves as a whole.
func packItems(items []*item, top, bottom int) {
	// A run's shift is its distance from where it would be if all items were stacked at 0.
	type run struct{ shifts, count int }
	var runs []run
	height := 0
	for _, it := range items {
		r := run{it.wanted - height, 1}
		for n := len(runs); n > 0 && runs[n-1].shifts/runs[n-1].count > r.shifts/r.count; n-- {
			r, runs = run{r.shifts + runs[n-1].shifts, r.count + runs[n-1].count}, runs[:n-1]
		}
		runs = append(runs, r)
		it.y, height = height, height+it.height
	}
	for _, r := range runs {
		for _, it := range items[:r.count] {
			it.y += max(top, min(r.shifts/r.count, bottom-height))
		}
		items = items[r.count:]
	}
}
