package status

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"unicode"
)

// OneLine joins text into a single line. Some of Envoy's messages span several lines.
func OneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// SanitizeLine returns text as one line of printable characters. Errors can span lines, and the certificate of a caller
// in another mesh can contain anything.
func SanitizeLine(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, OneLine(text))
}

// ErrorText returns the error's message, or "" if err is nil.
func ErrorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// MaxNamed is the maximum number of services or nodes that a message lists by name.
const MaxNamed = 5

// JoinNames joins a non-empty list of names for a message. After MaxNamed names it only counts the rest.
func JoinNames(names []string) string {
	if rest := len(names) - MaxNamed; rest > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:MaxNamed], ", "), rest)
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return names[0]
}

// JoinParts joins the parts of a message that are not empty.
func JoinParts(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(parts), func(part string) bool { return part == "" }), separator)
}

// DescribeIncomplete returns the lines with which a command starts if problems hide a part of its result, or "" without problems.
func DescribeIncomplete(problems []string) string {
	var text strings.Builder
	prefix := "the result is incomplete: "
	for _, problem := range problems {
		text.WriteString(prefix + SanitizeLine(problem) + "\n")
		prefix = "  and "
	}
	return text.String()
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

// printParagraph wraps text at LineWidth characters and indents continuation lines. A longer word gets its own line.
func printParagraph(w io.Writer, text string) { printIndented(w, "", text) }

// printIndented is like printParagraph, but prefixes every line with indent.
func printIndented(w io.Writer, indent, text string) {
	line := ""
	for word := range strings.FieldsSeq(text) {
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
