package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/claudefs/claudefs/internal/printable"
)

// PrintJSON writes v as one indented document.
func PrintJSON(w io.Writer, v any) error { return printJSON(w, v, "  ") }

// PrintJSONLine writes v as one line.
func PrintJSONLine(w io.Writer, v any) error { return printJSON(w, v, "") }

func printJSON(w io.Writer, v any, indent string) error {
	var text strings.Builder
	enc := json.NewEncoder(&text)
	enc.SetIndent("", indent)
	if err := enc.Encode(v); err != nil {
		return err
	}
	_, err := io.WriteString(w, printable.JSON(text.String()))
	return err
}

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
	w *tabwriter.Writer
}

// NewTable starts a table with its titles.
func NewTable(w io.Writer, titles ...string) *Table {
	t := &Table{w: tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)}
	t.row(titles)
	return t
}

// Row adds a row. Cells are formatted as by fmt.Sprint, and quoted if they are not safe to print.
func (t *Table) Row(cells ...any) {
	texts := make([]string, len(cells))
	for i, c := range cells {
		texts[i] = printable.Quote(fmt.Sprint(c))
	}
	t.row(texts)
}

func (t *Table) row(cells []string) { fmt.Fprintln(t.w, strings.Join(cells, "\t")) }

// Flush writes the table out.
func (t *Table) Flush() error { return t.w.Flush() }
