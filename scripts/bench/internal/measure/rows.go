package measure

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
)

// Row is a measurement that returns one or more rows of the table. R is the type of the
// state that the measurements share.
type Row[R any] struct {
	// Name is its name in -rows.
	Name string
	// Purpose is the question that it answers. A row needs a page that publishes the answer.
	Purpose string
	// Measure may return figures together with an error.
	Measure func(context.Context, R) ([]Figure, error)
}

// FormatPurposes returns the Markdown table of the rows that a make target measures, as docs/contributing/benchmarks.md has it.
func FormatPurposes[R any](target string, rows []Row[R]) string {
	var table strings.Builder
	fmt.Fprintf(&table, "| Row of `make %s` | Purpose |\n|---|---|\n", target)
	for _, row := range rows {
		fmt.Fprintf(&table, "| `%s` | %s |\n", row.Name, row.Purpose)
	}
	return table.String()
}

// Selection holds the values of the flags that Flags defines.
type Selection struct {
	// Rows are the names of the rows, separated by commas; empty for all.
	Rows string
}

// Flags defines the flags of the selection. Call it before flag.Parse.
func Flags[R any](rows []Row[R]) *Selection {
	names := make([]string, len(rows))
	for i, row := range rows {
		names[i] = row.Name
	}
	var s Selection
	flag.StringVar(&s.Rows, "rows", "", "measure only these, separated by commas: "+strings.Join(names, ", "))
	return &s
}

// Choose returns the rows of the selection.
func Choose[R any](s Selection, rows []Row[R]) ([]Row[R], error) {
	if s.Rows == "" {
		return rows, nil
	}
	var out []Row[R]
	for name := range strings.SplitSeq(s.Rows, ",") {
		i := slices.IndexFunc(rows, func(row Row[R]) bool { return row.Name == strings.TrimSpace(name) })
		if i < 0 {
			return nil, fmt.Errorf("-rows: there is no %q", name)
		}
		out = append(out, rows[i])
	}
	return out, nil
}

// Run measures the rows and prints each to out. The error names the rows that could not be measured. Progress messages
// on standard error are prefixed with program.
func Run[R any](ctx context.Context, program string, out io.Writer, shared R, rows []Row[R]) error {
	var errs []error
	for _, row := range rows {
		begin := time.Now()
		fmt.Fprintf(os.Stderr, "%s: %s ...\n", program, row.Name)
		got, err := row.Measure(ctx, shared)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s could not be measured: %w", row.Name, err))
		}
		for _, f := range got {
			f.print(out)
		}
		fmt.Fprintf(os.Stderr, "%s: %s took %s\n", program, row.Name, time.Since(begin).Round(100*time.Millisecond))
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(errs...)
}
