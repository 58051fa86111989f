package report

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/report"
)

var severities = map[any]report.Severity{Passed: report.Good, Met: report.Good, Missed: report.Warn, Failed: report.Bad}

func badge[T Status | Verdict](outcome T) report.HTML {
	return severities[outcome].Badge(string(outcome))
}

func (r *Report) page() report.HTML {
	length := "full length"
	if r.Short {
		length = "short mode"
	}
	c := r.Cluster
	p := report.Page{Title: "ClaudeFS validation", Outcome: badge(r.Status)}
	p.Notes = []string{fmt.Sprintf("Cluster %s, provider %s, version %s. Started %s, %s, seed %d.",
		c.Name, c.Provider, c.Version, r.Started.UTC().Format("2006-01-02 15:04 UTC"), length, r.Seed)}
	for _, t := range r.Targets {
		p.Targets = append(p.Targets, report.Target{Name: t.Name, Goal: t.Goal, Measured: t.Value(), Verdict: badge(t.Verdict), Note: report.HTMLf("%s", t.Note)})
	}
	p.Body = "<h2>Suites</h2>\n" + report.Table(r.Suites, func(s Result) []any {
		return []any{s.Name, badge(s.Status), fmt.Sprintf("%.1f s", s.Seconds), s.Summary}
	}, "Suite", "Status", "Time", "Summary") + "<h2>Details</h2>\n"
	counts := map[Status]int{}
	for _, s := range r.Suites {
		counts[s.Status]++
		if s.Status != NotRun || len(s.Checks) > 0 {
			p.Body += details(s)
		}
	}
	p.Summary = append([]string{fmt.Sprintf("Suites: %d passed, %d failed, %d not run.", counts[Passed], counts[Failed], counts[NotRun])}, r.Problems...)
	p.Body += "<h2>Fast paths</h2>\n" + report.Table(c.FastPaths, func(f FastPath) []any {
		return []any{f.Node, f.Name, f.State, f.Detail}
	}, "Node", "Fast path", "State", "Detail")
	if len(c.Limits) > 0 {
		p.Body += "<h2>Limits of the instances</h2>\n" + report.Table(c.Limits, func(l Limit) []any {
			return []any{l.Target, l.Goal, l.Possible, l.Detail}
		}, "Target", "Goal", "Possible", "Detail")
	}
	p.Body += "<h2>Topology</h2>\n" + report.Table(c.Topology.Nodes, func(n topology.Node) []any {
		return []any{n.Name, n.Role, n.Site, n.Type}
	}, "Node", "Role", "Site", "Instance type on AWS")
	return p.HTML()
}

func details(s Result) report.HTML {
	var open, files, log report.HTML
	if s.Status == Failed {
		open = " open"
	}
	for _, name := range s.Artifacts {
		files += report.HTMLf(`<p><a href="./%s">%s</a></p>`, url.PathEscape(name), name)
	}
	for line := range strings.Lines(s.LogTail) {
		log += report.HTMLf("%s\n", strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "    "))
	}
	return report.HTMLf("<details%s>\n<summary>%s: %s</summary>\n%s%s%s<p class=\"muted\">The end of %s.log:</p>\n<pre>%s</pre>\n</details>\n",
		open, s.Name, badge(s.Status),
		report.Table(s.Measurements, func(m Measurement) []any { return []any{m.Name, quantity(m.Value, m.Unit)} }, "Measurement", "Value"),
		report.Table(s.Checks, func(c Check) []any { return []any{c.Name, badge(c.Status), c.Detail} }, "Check", "Status", "Detail"),
		files, s.Name, log)
}
