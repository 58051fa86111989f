package cli

import (
	"fmt"
	"io"

	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/report"
	"github.com/spf13/cobra"
)

// PrintJSON writes v as one indented document.
func PrintJSON(w io.Writer, v any) error { return report.WriteJSON(w, v, "  ") }

// PrintJSONLine writes v as one line.
func PrintJSONLine(w io.Writer, v any) error { return report.WriteJSON(w, v, "") }

// PrintLines writes each line, with control characters escaped.
func PrintLines(w io.Writer, lines ...string) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(w, printable.Escape(line)); err != nil {
			return err
		}
	}
	return nil
}

// Table is a table for people: a row of titles, then rows of cells.
type Table struct {
	w    io.Writer
	rows [][]string
}

// NewTable starts a table with its titles.
func NewTable(w io.Writer, titles ...string) *Table {
	return &Table{w, [][]string{titles}}
}

// Row adds a row. Cells are formatted as by fmt.Sprint, and quoted if they are not safe to print.
func (t *Table) Row(cells ...any) {
	texts := make([]string, len(cells))
	for i, c := range cells {
		texts[i] = fmt.Sprint(c)
	}
	t.rows = append(t.rows, texts)
}

// Flush writes the table. Call it once.
func (t *Table) Flush() error { return report.WriteTable(t.w, t.rows) }

// Output prints the result of a command that has a --json flag.
type Output struct {
	Stdout   io.Writer
	JSON     bool
	Progress *Progress // on standard error; cleared before a result is printed
}

// NewOutput returns the output of cmd.
func NewOutput(cmd *cobra.Command, asJSON bool) Output {
	return Output{cmd.OutOrStdout(), asJSON, NewProgress(cmd.ErrOrStderr())}
}

// Print prints doc with --json, and otherwise calls plain.
func (o Output) Print(doc any, plain func(io.Writer) error) error {
	o.Progress.Clear()
	if o.JSON {
		return PrintJSON(o.Stdout, doc)
	}
	return plain(o.Stdout)
}

// PrintLine prints doc with --json, and otherwise line.
func (o Output) PrintLine(doc any, line string) error {
	return o.Print(doc, func(w io.Writer) error { return PrintLines(w, line) })
}

// PrintTable prints {key: items} with --json, and otherwise a table with one row for each item.
func PrintTable[T any](o Output, key string, items []T, titles []string, row func(T) []any) error {
	return o.Print(map[string]any{key: items}, func(w io.Writer) error {
		t := NewTable(w, titles...)
		for _, item := range items {
			t.Row(row(item)...)
		}
		return t.Flush()
	})
}
