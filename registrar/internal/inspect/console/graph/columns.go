package graph

import "slices"

// redirectAttached returns the edges as if each attached card were the card at the top of its stack.
func redirectAttached(cards []Card, edges []Edge) (out []Edge) {
	for _, e := range edges {
		for cards[e.From].IsAttached {
			e.From--
		}
		for cards[e.To].IsAttached {
			e.To--
		}
		out = append(out, e)
	}
	return out
}

// assignColumns returns each card's column. Edges lead to the right, except for the edges that close a cycle or that
// would need more than maxColumns.
func assignColumns(cards int, edges []Edge) []int {
	next := make([][]int, cards)
	called := make([]bool, cards)
	for _, e := range edges {
		if e.From != e.To {
			next[e.From], called[e.To] = append(next[e.From], e.To), true
		}
	}
	order := sortTopologically(next, called)
	position := make([]int, cards)
	for i, card := range order {
		position[card] = i
	}
	columns := make([]int, cards)
	for _, from := range order {
		for _, to := range next[from] {
			if position[to] > position[from] {
				columns[to] = max(columns[to], min(columns[from]+1, maxColumns-1))
			}
		}
	}
	// A card that nothing calls moves next to its nearest target, which shortens its edges.
	for card, targets := range next {
		if !called[card] && len(targets) > 0 {
			columns[card] = columns[slices.MinFunc(targets, func(a, b int) int { return columns[a] - columns[b] })] - 1
		}
	}
	return columns
}

// sortTopologically returns the cards in the reverse postorder of a depth-first search, in which only the edges that
// close a cycle lead backward. The search starts at the cards that nothing calls, so a cycle opens where calls enter it.
func sortTopologically(next [][]int, called []bool) []int {
	var order []int
	seen := make([]bool, len(next))
	var visit func(int)
	visit = func(card int) {
		if seen[card] {
			return
		}
		seen[card] = true
		for _, to := range next[card] {
			visit(to)
		}
		order = append(order, card)
	}
	for card := range next {
		if !called[card] {
			visit(card)
		}
	}
	for card := range next {
		visit(card)
	}
	slices.Reverse(order)
	return order
}
