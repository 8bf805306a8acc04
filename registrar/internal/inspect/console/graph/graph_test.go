package graph

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func (r Rect) overlaps(o Rect) bool {
	return r.X < o.X+o.Width && o.X < r.X+r.Width && r.Y < o.Y+o.Height && o.Y < r.Y+r.Height
}

func (r Rect) contains(o Rect) bool {
	return r.X <= o.X && r.Y <= o.Y && o.X+o.Width <= r.X+r.Width && o.Y+o.Height <= r.Y+r.Height
}

func (r Rect) grow(x, y int) Rect { return Rect{r.X - x, r.Y - y, r.Width + 2*x, r.Height + 2*y} }

// listStretches returns the horizontal and vertical parts of a path, as if its corners were sharp.
func listStretches(t *testing.T, path string) (stretches []Rect, start, end Point) {
	t.Helper()
	for _, command := range pathCommand.FindAllString(path, -1) {
		var n []int
		for field := range strings.FieldsSeq(command[1:]) {
			value, err := strconv.Atoi(field)
			if err != nil {
				t.Fatal(path, err)
			}
			n = append(n, value)
		}
		var points []Point
		switch command[0] {
		case 'M':
			start, end = Point{n[0], n[1]}, Point{n[0], n[1]}
		case 'H':
			points = []Point{{n[0], end.Y}}
		case 'V':
			points = []Point{{end.X, n[0]}}
		default:
			for pair := range slices.Chunk(n, 2) {
				points = append(points, Point{pair[0], pair[1]})
			}
		}
		for _, p := range points {
			if p.X != end.X && p.Y != end.Y {
				t.Fatalf("%s has a diagonal to %v", path, p)
			}
			if p != end {
				stretches = append(stretches, Rect{min(p.X, end.X), min(p.Y, end.Y), max(p.X-end.X, end.X-p.X), max(p.Y-end.Y, end.Y-p.Y)})
			}
			end = p
		}
	}
	return stretches, start, end
}

var pathCommand = regexp.MustCompile(`[A-Z][^A-Z]*`)

// newRandomGraph returns a graph with cycles, self-calls and attached cards. For even seeds, it is one namespace with 8 to
// 14 cards.
func newRandomGraph(seed uint64) ([]Card, []Edge) {
	random := rand.New(rand.NewPCG(seed, 1))
	cards := make([]Card, 1+random.IntN(30))
	groups := 1 + random.IntN(5)
	if seed%2 == 0 {
		cards, groups = make([]Card, 8+random.IntN(7)), 1
	}
	for i := range cards {
		cards[i] = Card{Group: fmt.Sprint(random.IntN(groups)), Notes: random.IntN(2), Rows: 1 + random.IntN(4)}
		if i > 0 && random.IntN(8) == 0 {
			cards[i].Group, cards[i].IsAttached = cards[i-1].Group, true
		}
	}
	edges := make([]Edge, random.IntN(3*len(cards)))
	for i := range edges {
		to := random.IntN(len(cards))
		edges[i] = Edge{From: random.IntN(len(cards)), To: to, Row: random.IntN(cards[to].Rows), Lines: 1 + random.IntN(3)}
	}
	return cards, edges
}

// In any graph, including graphs with cycles and self-calls, everything is inside the map, and nothing overlaps.
func TestNothingOverlaps(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		cards, edges := newRandomGraph(seed)
		l := Arrange(cards, edges)
		whole := Rect{0, 0, l.Width, l.Height}
		var boxes []Rect
		for i, c := range l.Cards {
			if boxes = append(boxes, c.Rect); cards[i].IsAttached && (c.X != boxes[i-1].X || c.Y != boxes[i-1].Y+boxes[i-1].Height) {
				t.Fatalf("seed %d: %v is not attached to %v", seed, c.Rect, boxes[i-1])
			}
		}
		for _, r := range l.Routes {
			boxes = append(boxes, r.Label)
		}
		for i, box := range boxes {
			if !whole.contains(box) || slices.ContainsFunc(boxes[:i], box.overlaps) {
				t.Fatalf("seed %d: %v overlaps a box or leaves %v", seed, box, whole)
			}
		}
		for i, f := range l.Frames {
			if !whole.contains(f.Rect) || slices.ContainsFunc(l.Frames[:i], func(o Frame) bool { return o.overlaps(f.Rect) }) {
				t.Fatalf("seed %d: %v overlaps a frame or leaves %v", seed, f, whole)
			}
			for j, c := range l.Cards {
				if own := cards[j].Group == f.Group; f.contains(c.Rect) != own || f.overlaps(c.Rect) != own {
					t.Fatalf("seed %d: card %v of group %s, frame %v", seed, c, cards[j].Group, f)
				}
			}
		}
	}
}

// In any graph, an edge leads from its card through its label to its row. It keeps its distance from all other cards and
// labels, and neither touches nor runs close to the edge of another caller, except to cross it.
func TestEdgesAreTraceable(t *testing.T) {
	t.Parallel()
	const cardDistance, edgeDistance = 10, 5
	for seed := range uint64(300) {
		cards, edges := newRandomGraph(seed)
		l := Arrange(cards, edges)
		callers := map[Rect]int{}
		for i, r := range l.Routes {
			stretches, start, end := listStretches(t, r.Path)
			from, to := l.Cards[edges[i].From], l.Cards[edges[i].To]
			row := to.Rows[edges[i].Row]
			if start.X != from.X+from.Width || !from.contains(Rect{X: start.X, Y: start.Y}) || r.End != (Point{to.X, end.Y}) || end.X != to.X-arrowLength ||
				!row.contains(Rect{Y: r.Label.Y - to.Y, Height: r.Label.Height}) || !r.Label.overlaps(stretches[len(stretches)-1]) {
				t.Fatalf("seed %d: %+v does not lead from %v to row %d of %v", seed, r, from, edges[i].Row, to)
			}
			for _, s := range stretches {
				if !(Rect{0, 0, l.Width, l.Height}).contains(s) || slices.ContainsFunc(l.Routes, func(o Route) bool { return o != r && o.Label.overlaps(s) }) {
					t.Fatalf("seed %d: edge %d leaves the map or crosses a label at %v", seed, i, s)
				}
				for j, c := range l.Cards {
					isEnd := j == edges[i].From && s == stretches[0] || j == edges[i].To && s == stretches[len(stretches)-1]
					if c.overlaps(s) || !isEnd && c.grow(cardDistance, cardDistance).overlaps(s) {
						t.Fatalf("seed %d: edge %d passes card %v at %v", seed, i, c.Rect, s)
					}
				}
				for o, caller := range callers {
					if caller != edges[i].From && (s.Width == 0) == (o.Width == 0) && s.grow(edgeDistance, edgeDistance).overlaps(o) {
						t.Fatalf("seed %d: cards %d and %d have edges at %v and %v", seed, edges[i].From, caller, s, o)
					}
				}
				callers[s] = edges[i].From
			}
		}
	}
}

// The same graph always has the same layout, and cards stay in place when labels get a second line.
func TestStable(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		cards, edges := newRandomGraph(seed)
		first := Arrange(cards, edges)
		if diff := cmp.Diff(first, Arrange(cards, edges)); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
		for i := range edges {
			edges[i].Lines = max(edges[i].Lines, 2)
		}
		if diff := cmp.Diff(first.Cards, Arrange(cards, edges).Cards); diff != "" {
			t.Fatalf("seed %d, with longer labels: %s", seed, diff)
		}
	}
}

// Calls lead from left to right, and a cycle opens where calls enter it.
func TestColumns(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		edges [][2]int
		want  []int
	}{
		"chain":       {[][2]int{{2, 1}, {1, 0}, {2, 0}}, []int{2, 1, 0}},
		"cycle":       {[][2]int{{0, 1}, {1, 0}, {2, 1}}, []int{2, 1, 0}},
		"self-call":   {[][2]int{{0, 0}, {0, 1}}, []int{0, 1}},
		"late caller": {[][2]int{{0, 1}, {1, 2}, {3, 2}}, []int{0, 1, 2, 1}},
		"long chain":  {[][2]int{{0, 1}, {1, 2}, {2, 3}, {3, 4}, {4, 5}, {5, 6}, {6, 7}}, []int{0, 1, 2, 3, 4, 5, 6, 6}},
	} {
		var edges []Edge
		for _, e := range tt.edges {
			edges = append(edges, Edge{From: e[0], To: e[1]})
		}
		if got := assignColumns(len(tt.want), edges); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

// Cards are reordered so that the edges of a tree do not cross.
func TestUntangle(t *testing.T) {
	t.Parallel()
	index := rand.New(rand.NewPCG(1, 1)).Perm(25)
	var edges []Edge
	for i := 1; i < len(index); i++ {
		edges = append(edges, Edge{From: index[(i-1)/3], To: index[i]})
	}
	cards := Arrange(slices.Repeat([]Card{{Rows: 1}}, len(index)), edges).Cards
	for _, a := range edges {
		for _, b := range edges {
			if cards[a.From].X == cards[b.From].X && cards[a.From].Y < cards[b.From].Y && cards[a.To].Y > cards[b.To].Y {
				t.Errorf("%v crosses %v", a, b)
			}
		}
	}
}
