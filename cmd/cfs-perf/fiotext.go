package main

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/internal/report"
	"github.com/claudefs/claudefs/perf"
)

// fioColumns is the width of the text that "cfs-perf fio" prints.
const fioColumns = 100

// fioCPUNote explains why a mount can appear to need less CPU time than a local disk.
const fioCPUNote = "CPU times and their ratio count only fio itself, not a mount's daemon or the servers."

// printFio prints the rates and the latencies as two tables, because one would be too wide.
func printFio(w io.Writer, rep *perf.Report) error {
	labels := []string{"job", "rw", "bs", "depth", "sync", "on"}
	all := rep.Table()
	for _, titles := range [][]string{
		{"IOPS", "MB/s", "IOPS ratio", "CPU us/op", "CPU ratio"},
		{"p50 us", "p99 us", "p99.9 us"},
	} {
		if err := report.WriteTable(w, selectColumns(all, slices.Concat(labels, titles))); err != nil {
			return err
		}
		fmt.Fprintln(w)
	}
	var footer bytes.Buffer
	printFooter(&footer, rep)
	if slices.Contains(all[0], "IOPS ratio") {
		fmt.Fprintln(&footer, `- Ratios are of "here" to "beside".`)
	}
	fmt.Fprintln(&footer, "-", fioCPUNote)
	for line := range strings.Lines(footer.String()) {
		if _, err := fmt.Fprintln(w, wrapLine(line, fioColumns)); err != nil {
			return err
		}
	}
	return nil
}

// selectColumns returns those of the titled columns that the table has.
func selectColumns(table [][]string, titles []string) [][]string {
	selected := make([][]string, len(table))
	for _, title := range titles {
		if column := slices.Index(table[0], title); column >= 0 {
			for i, row := range table {
				selected[i] = append(selected[i], row[column])
			}
		}
	}
	return selected
}

// wrapLine breaks a line between words, and indents its continuations. A longer word, such as a
// path, stays whole.
func wrapLine(line string, width int) string {
	var lines []string
	for _, word := range strings.Fields(line) {
		switch last := len(lines) - 1; {
		case last < 0:
			lines = append(lines, word)
		case len(lines[last])+1+len(word) <= width:
			lines[last] += " " + word
		default:
			lines = append(lines, "  "+word)
		}
	}
	return strings.Join(lines, "\n")
}
