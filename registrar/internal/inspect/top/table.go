package top

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

const (
	// defaultWidth limits the length of a line, unless the terminal is wider.
	defaultWidth = 120
	// maxRowsWithIdle is the length of a table that is short enough to keep its idle rows.
	maxRowsWithIdle = 10
	// minRouteWidth leaves room for the name of a gRPC method. A route that would get less is written below its row.
	minRouteWidth = 32
	// gap separates the columns, and indents the lines that belong to the line above them.
	gap = "  "
)

// tableRow is a row of any table.
type tableRow interface {
	// formatNotes returns the text below the row.
	formatNotes() string
	// isIdle reports whether the row has no calls, no connections and no problem.
	isIdle() bool
}

// column is a column of the table. Numbers are aligned to the right.
type column[R tableRow] struct {
	header   string
	isNumber bool
	format   func(R) string
}

// formatRows returns the header, and each row with its notes. A long table only counts its idle rows.
func formatRows[R tableRow](r Report, columns []column[R], all []R) (lines []string) {
	rows := all
	if len(all) > maxRowsWithIdle && !r.query.keepsIdleRows() {
		rows = slices.DeleteFunc(slices.Clone(all), R.isIdle)
	}
	widths := map[string]int{}
	for _, c := range columns {
		widths[c.header] = len(c.header)
		for _, row := range rows {
			widths[c.header] = max(widths[c.header], utf8.RuneCountInString(c.format(row)))
		}
	}
	r.fitColumns(widths)
	formatLine := func(formatCell func(column[R]) string) string {
		var cells []string
		for _, c := range columns {
			if width := widths[c.header]; width > 0 && c.isNumber {
				cells = append(cells, fmt.Sprintf("%*s", width, shortenText(formatCell(c), width)))
			} else if width > 0 {
				cells = append(cells, fmt.Sprintf("%-*s", width, shortenText(formatCell(c), width)))
			}
		}
		return strings.TrimRight(strings.Join(cells, gap), " ")
	}
	if len(rows) > 0 {
		lines = append(lines, formatLine(func(c column[R]) string { return c.header }))
	}
	for _, row := range rows {
		lines = append(lines, formatLine(func(c column[R]) string { return cmp.Or(makePrintable(c.format(row)), none) }))
		for _, c := range columns {
			if c.header == "ROUTE" && widths[c.header] == 0 {
				lines = append(lines, gap+shortenText("route: "+makePrintable(c.format(row)), r.width-len(gap)))
			}
		}
		lines = append(lines, r.wrapLines(gap+row.formatNotes())...)
	}
	if hidden := len(all) - len(rows); hidden > 0 {
		lines = append(lines, text.FormatCount(hidden, "idle row")+" hidden: --sort name shows all")
	}
	return lines
}

// fitColumns reduces the widths, by header, until a line fits. It deletes the least important columns, and then narrows the widest.
// A column without a width is not printed.
func (r Report) fitColumns(widths map[string]int) {
	for optional := []string{"P99(ms)", "P50(ms)", "PROTOCOL", "WORKLOAD", "RECOVERED%", "NODE"}; ; {
		total, widest := -len(gap), ""
		for header, width := range widths {
			total += width + len(gap)
			if cmp.Or(cmp.Compare(width, widths[widest]), cmp.Compare(widest, header)) > 0 {
				widest = header
			}
		}
		switch {
		case total <= r.width:
			return
		case len(optional) == 0 && widths[widest] <= minRouteWidth && widths["ROUTE"] > 0:
			delete(widths, "ROUTE")
		case len(optional) == 0:
			widths[widest]--
		case r.query.sortsBy(optional[0]):
			optional = optional[1:]
		default:
			delete(widths, optional[0])
			optional = optional[1:]
		}
	}
}

// shortenText omits the middle of a long text. It keeps more of the end, where the names of pods and methods differ.
func shortenText(line string, width int) string {
	runes := []rune(line)
	if len(runes) <= width {
		return line
	}
	head := width / 3
	return string(runes[:head]) + "…" + string(runes[len(runes)-(width-head-1):])
}

// wrapLines breaks long texts between words, and indents the added lines. It omits blank texts.
func (r Report) wrapLines(texts ...string) (lines []string) {
	for _, line := range slices.DeleteFunc(texts, func(line string) bool { return strings.TrimSpace(line) == "" }) {
		words := strings.Split(makePrintable(line), " ")
		lines = append(lines, words[0])
		for _, word := range words[1:] {
			if last := &lines[len(lines)-1]; utf8.RuneCountInString(*last+word) < r.width {
				*last += " " + word
			} else {
				lines = append(lines, gap+word)
			}
		}
	}
	return lines
}
