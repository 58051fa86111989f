package main

import (
	"bufio"
	"encoding/csv"
	"encoding/json"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/queryproto"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/mgmt"
)

var (
	// formulaStart matches text that a spreadsheet may take for a formula.
	formulaStart = regexp.MustCompile(`^(\t|[\s\p{Zs}]*[-=+@])`)
	// outsideLayout matches the text between tabs and line feeds, which CSV can carry unharmed.
	outsideLayout = regexp.MustCompile(`[^\t\n]+`)
)

// writeResult writes a result. Errors of w may be left for its Flush to report.
type writeResult func(w *bufio.Writer, r *mgmt.Result) error

// resultWriter returns the function for a format. A report's table rounds sizes and times.
func resultWriter(format string, report bool) (writeResult, error) {
	switch strings.ToLower(format) {
	case "table":
		return func(w *bufio.Writer, r *mgmt.Result) error { return writeResultTable(w, r, report) }, nil
	case "csv":
		return writeResultCSV, nil
	case "json":
		return writeResultJSON, nil
	}
	return nil, cli.Usage("--format", "invalid format %q: want table, csv or json", format)
}

func printResult(out io.Writer, r *mgmt.Result, write writeResult) error {
	for _, row := range r.Rows {
		if len(row) != len(r.Columns) {
			return cfs.Errorf("decode the response", cfs.Corrupt, "a row has %d values for %d columns", len(row), len(r.Columns))
		}
	}
	w := bufio.NewWriter(out)
	if err := write(w, r); err != nil {
		return err
	}
	return w.Flush()
}

// valueText returns the content of a JSON string, null for a JSON null, and otherwise the JSON.
func valueText(v json.RawMessage, null string) string {
	text := null
	if json.Unmarshal(v, &text) != nil {
		return string(v)
	}
	return text
}

func writeResultTable(w *bufio.Writer, r *mgmt.Result, report bool) error {
	titles, cells := make([]string, len(r.Columns)), make([]any, len(r.Columns))
	for i, c := range r.Columns {
		if titles[i] = printable.Quote(c.Name); report {
			titles[i] = strings.ToUpper(titles[i])
		}
	}
	table := cli.NewTable(w, titles...)
	for _, row := range r.Rows {
		for i, v := range row {
			if report {
				cells[i] = reportCell(r.Columns[i].Name, valueText(v, "-"))
			} else {
				cells[i] = valueText(v, "NULL")
			}
		}
		table.Row(cells...)
	}
	return table.Flush()
}

func reportCell(column, text string) string {
	switch column {
	case "size", "allocated":
		if n, err := strconv.ParseUint(text, 10, 64); err == nil {
			return units.Format(n)
		}
	case "atime", "mtime", "time":
		if t, err := time.Parse(time.RFC3339, text); err == nil {
			return t.Format(time.RFC3339)
		}
	}
	return text
}

func writeResultCSV(w *bufio.Writer, r *mgmt.Result) error {
	out, fields, numeric := csv.NewWriter(w), make([]string, len(r.Columns)), make([]bool, len(r.Columns))
	for i, c := range r.Columns {
		fields[i], numeric[i] = csvField(c.Name, false), queryproto.Column(c).IsNumber()
	}
	_ = out.Write(fields) // Error reports a failure.
	for _, row := range r.Rows {
		for i, v := range row {
			fields[i] = csvField(valueText(v, ""), numeric[i])
		}
		if len(fields) == 1 && fields[0] == "" {
			out.Flush()
			w.WriteString(`""`) // Readers skip an empty line.
		}
		_ = out.Write(fields)
	}
	out.Flush()
	return out.Error()
}

// csvField makes a value safe for terminals and, unless it is a number, for spreadsheets.
func csvField(text string, number bool) string {
	if printable.Escape(text) != text {
		text = outsideLayout.ReplaceAllStringFunc(text, printable.Escape)
	}
	if !number && formulaStart.MatchString(text) {
		return "'" + text
	}
	return text
}

// writeResultJSON writes an array with an object for each row, on a line of its own.
func writeResultJSON(w *bufio.Writer, r *mgmt.Result) error {
	keys := make([]string, len(r.Columns))
	for i, c := range r.Columns {
		key, err := json.Marshal(c.Name)
		if err != nil {
			return err
		}
		keys[i] = printable.JSON(string(key)) + ": "
	}
	w.WriteString("[")
	for n, row := range r.Rows {
		members := make([]string, len(row))
		for i, v := range row {
			members[i] = keys[i] + printable.JSON(string(v))
		}
		if n > 0 {
			w.WriteString(",")
		}
		w.WriteString("\n  {" + strings.Join(members, ", ") + "}")
	}
	_, err := w.WriteString("\n]\n")
	return err
}
