package report

import (
	_ "embed"
	"fmt"
	"html"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/internal/printable"
)

// Pages are built without html/template, whose reflection would keep every method of the AWS SDK
// in cfs-dev.

//go:embed style.css
var style string

// HTML is markup that is safe to insert.
type HTML string

// HTMLf formats like fmt.Sprintf with only %s verbs. It escapes every argument that is not HTML.
func HTMLf(format HTML, args ...any) HTML {
	escaped := slices.Clone(args)
	for i, arg := range args {
		if _, ok := arg.(HTML); !ok {
			escaped[i] = html.EscapeString(printable.Escape(fmt.Sprint(arg)))
		}
	}
	return HTML(fmt.Sprintf(string(format), escaped...))
}

// Each formats every item with HTMLf, and joins the results.
func Each[T any](format HTML, items []T) HTML {
	var b strings.Builder
	for _, item := range items {
		b.WriteString(string(HTMLf(format, item)))
	}
	return HTML(b.String())
}

// Table returns a table with one row for each item, or nothing if there are no items.
func Table[T, C any](items []T, cells func(T) []C, titles ...string) HTML {
	if len(items) == 0 {
		return ""
	}
	rows := []HTML{Each("<th>%s</th>", titles)}
	for _, item := range items {
		rows = append(rows, Each("<td>%s</td>", cells(item)))
	}
	return `<div class="scroll"><table>` + Each("\n<tr>%s</tr>", rows) + "\n</table></div>\n"
}

// Severity selects the colour of a verdict. The zero value is neutral.
type Severity string

// The severities.
const (
	Good Severity = "good"
	Warn Severity = "warn" // a miss that does not fail the run
	Bad  Severity = "bad"
)

// Badge returns a verdict in the colour of s.
func (s Severity) Badge(verdict string) HTML {
	return HTMLf(`<span class="badge %s">%s</span>`, s, verdict)
}

// Target is a row of a page's table of targets.
type Target struct {
	Name, Goal, Measured string
	Verdict, Note        HTML
}

// Page is a report that loads no other file.
type Page struct {
	Title   string
	Outcome HTML
	Summary []string // paragraphs about the outcome
	Notes   []string // paragraphs about the conditions of the run
	Targets []Target
	Body    HTML // follows the targets
	Scripts bool // let inline scripts in Body run
}

const pageFormat = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="%s">
<title>%s</title>
<style>
%s</style>
<h1>%[2]s: %[4]s</h1>
%s%s<h2>Targets</h2>
%s%s</html>
`

// HTML returns the whole document.
func (p *Page) HTML() HTML {
	policy := HTML("default-src 'none'; style-src 'unsafe-inline'")
	if p.Scripts {
		policy += "; script-src 'unsafe-inline'"
	}
	targets := Table(p.Targets, func(t Target) []any { return []any{t.Name, t.Goal, t.Measured, t.Verdict, t.Note} },
		"Target", "Goal", "Measured", "Verdict", "Note")
	return HTMLf(pageFormat, policy, p.Title, HTML(style), p.Outcome,
		Each("<p>%s</p>\n", p.Summary), Each("<p class=\"muted\">%s</p>\n", p.Notes), targets, p.Body)
}
