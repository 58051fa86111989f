// Package healthcheck is the table of health checks. The status, the metrics, the mutes and the
// runbook page all follow from it.
//
//	check, ok := healthcheck.Find("node-down")
//	fmt.Println(check.Severity, check.Action, check.Runbook())
//
// Package admin evaluates most checks. An external check is evaluated only by its alert rule, and
// has a row so that it has a runbook and can be muted.
//
// To add a check, add a constant and a row, and report it in package admin. Then run
//
//	go test ./internal/healthcheck ./test/compat -run 'Page|GoldenDeclarations' -update
//
// A general alert rule covers it, unless the row names a rule of its own. A released code keeps its
// name and its meaning.
package healthcheck
