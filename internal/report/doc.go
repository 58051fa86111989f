// Package report writes results as text tables, JSON and self-contained HTML pages. The writers
// escape values, which may come from file names or remote hosts.
//
// A target is a goal beside its measured value, and its verdict says whether the goal was met:
//
//	verdict := report.Good.Badge("met")
//	page := report.Page{Title: "ClaudeFS gate", Outcome: verdict}
//	page.Targets = []report.Target{{Name: "p99", Goal: "< 5 ms", Measured: "3 ms", Verdict: verdict}}
//	html := page.HTML()
//
// The performance gate and cfs-dev each define their JSON document and their rules for a verdict.
package report
