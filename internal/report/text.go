package report

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/claudefs/claudefs/internal/printable"
)

// WriteJSON writes v as one document. An empty indent puts it on one line.
func WriteJSON(w io.Writer, v any, indent string) error {
	var text strings.Builder
	enc := json.NewEncoder(&text)
	enc.SetIndent("", indent)
	if err := enc.Encode(v); err != nil {
		return err
	}
	_, err := io.WriteString(w, printable.JSON(text.String()))
	return err
}

// WriteTable writes rows in aligned columns. The first row has the titles, which the caller must
// make safe to print. Other cells are quoted if necessary.
func WriteTable(w io.Writer, rows [][]string) error {
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for i, row := range rows {
		cells := slices.Clone(row)
		for j := 0; i > 0 && j < len(cells); j++ {
			cells[j] = printable.Quote(cells[j])
		}
		fmt.Fprintln(columns, strings.Join(cells, "\t"))
	}
	return columns.Flush()
}
