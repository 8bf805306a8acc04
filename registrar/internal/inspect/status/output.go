package status

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// DescribeIncomplete returns the lines with which a command starts if problems hide a part of its result, or "" without problems.
func DescribeIncomplete(problems []string) string {
	var message strings.Builder
	prefix := "the result is incomplete: "
	for _, problem := range problems {
		message.WriteString(prefix + text.SanitizeLine(problem) + "\n")
		prefix = "  and "
	}
	return message.String()
}

// PrintJSON writes doc as indented JSON.
func PrintJSON(w io.Writer, doc any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(doc)
}

// Table aligns rows in columns, and prints notes of any width below each row.
type Table struct {
	rows    strings.Builder
	columns *tabwriter.Writer
	// notes holds the notes of each row.
	notes [][]string
}

// NewTable returns an empty table.
func NewTable() *Table {
	t := &Table{}
	t.columns = tabwriter.NewWriter(&t.rows, 0, 4, 2, ' ', 0)
	return t
}

// AddRow appends a row, with the notes to print below it.
func (t *Table) AddRow(notes []string, columns ...string) {
	fmt.Fprintln(t.columns, strings.Join(columns, "\t"))
	t.notes = append(t.notes, notes)
}

// Print writes the table after an empty line.
func (t *Table) Print(w io.Writer) {
	_ = t.columns.Flush() // writing to a strings.Builder never fails
	fmt.Fprintln(w)
	for i, line := range slices.Collect(strings.Lines(t.rows.String())) {
		fmt.Fprint(w, line)
		for _, note := range t.notes[i] {
			printIndented(w, "  ", note)
		}
	}
}

// LineWidth is the width to which paragraphs are wrapped.
const LineWidth = 100

// printParagraph wraps a message at LineWidth characters and indents continuation lines. A longer word gets its own line.
func printParagraph(w io.Writer, message string) { printIndented(w, "", message) }

// printIndented is like printParagraph, but prefixes every line with indent.
func printIndented(w io.Writer, indent, message string) {
	line := ""
	for word := range strings.FieldsSeq(message) {
		switch {
		case line == "":
			line = indent + word
		case len([]rune(line))+1+len([]rune(word)) > LineWidth:
			fmt.Fprintln(w, line)
			line = indent + "  " + word
		default:
			line += " " + word
		}
	}
	fmt.Fprintln(w, line)
}
