// Package graph lays out the console's map. Cards are arranged in columns from left to right and framed by group, and
// each edge ends at a row of a card. The result depends only on the input and its order.
package graph

// The dimensions of a map, in pixels.
const (
	// CardWidth is the width of every card.
	CardWidth = 176
	// HeaderHeight is the height of a card's title.
	HeaderHeight = 32
	// NoteHeight is the height of each note below the title.
	NoteHeight = 16
	// LabelWidth is the width of an edge's label, and LineHeight is the height of each line in it.
	LabelWidth = 100
	LineHeight = 13

	// rowHeight is the height of a row without edges. Other rows are as high as the labels of their edges.
	rowHeight                  = 24
	labelPadding, labelSpacing = 5, 2
	cardSpacing, laneHeight    = 22, 20
	// lineSpacing is the least distance between the trunks in a channel, and between the lanes in a column.
	lineSpacing, cornerRadius = 10, 7
	groupPadding, groupTitle  = 12, 20
	groupSpacing, margin      = 16, 8
	arrowLength               = 7
)

const (
	// maxColumns limits a map's width. Longer chains of calls continue within the last column.
	maxColumns      = 7
	placementRounds = 12
)

// Card is a box with a title, some notes and some rows.
type Card struct {
	Group       string
	Notes, Rows int
	// IsAttached places the card directly below the previous card, and in the same group.
	IsAttached bool
}

// Edge leads from a card to a row of a card. From and To are indexes of cards, and may be equal.
type Edge struct {
	From, To, Row int
	// Lines is the number of lines in the label. Up to two lines do not affect the positions of cards.
	Lines int
}

// Rect is a rectangle whose top left corner is at X and Y.
type Rect struct{ X, Y, Width, Height int }

// Point is a position on the map.
type Point struct{ X, Y int }

// Box is the position of a card. The positions of its rows are relative to it.
type Box struct {
	Rect
	Rows []Rect
}

// Frame surrounds the cards of a group.
type Frame struct {
	Rect
	Group string
}

// Route is the course of an edge.
type Route struct {
	// Path is SVG path data. It stops short of End, to leave room for an arrowhead.
	Path  string
	End   Point
	Label Rect
}

// Layout holds the positions of everything on a map. Cards and Routes are in the order of the input.
type Layout struct {
	Width, Height int
	Cards         []Box
	Frames        []Frame
	Routes        []Route
}

// Arrange lays out a map. No card, frame or label overlaps another of its kind, no edge crosses a card or another edge's
// label, and edges from different cards meet only where they cross.
func Arrange(cards []Card, edges []Edge) Layout {
	if len(cards) == 0 {
		return Layout{}
	}
	p := newPlan(cards, edges)
	p.place()
	w := newWiring(p, edges)
	out := Layout{Width: w.width, Height: p.height}
	for _, c := range p.cards {
		out.Cards = append(out.Cards, Box{Rect{w.columnX[c.item.column], c.item.y + c.top, CardWidth, c.height}, c.rows})
	}
	for _, b := range p.blocks {
		if b.framed {
			x := w.columnX[b.first] - groupPadding
			width := w.columnX[b.last] + CardWidth + groupPadding - x
			out.Frames = append(out.Frames, Frame{Rect{x, b.y + groupSpacing/2, width, b.height - groupSpacing}, b.group})
		}
	}
	for i, e := range edges {
		out.Routes = append(out.Routes, w.drawRoute(e, w.courses[i]))
	}
	return out
}

// measureSlot returns the height that an edge takes in its row. It has room for a second line, so that cards stay in place
// when calls start to fail.
func (e Edge) measureSlot() int { return max(e.Lines, 2)*LineHeight + labelPadding + labelSpacing }
