package healthcheck

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// Code is the stable name of a check.
type Code string

// Severity is the effect of a failing check on the cluster's health.
type Severity string

// The severities.
const (
	Critical Severity = "critical"
	Degraded Severity = "degraded"
	Warning  Severity = "warning" // does not affect the health
)

// The general alert rules. They select their checks by the label "alert" of the checks' metric.
const (
	alertCritical = "ClaudeFSCheckCritical" // after a minute
	alertWarning  = "ClaudeFSCheckWarning"  // after 15 minutes
	alertLasting  = "ClaudeFSCheckLasting"  // after a day
)

// runbookPage is the address of the page that has a heading for each code.
const runbookPage = "https://github.com/claudefs/claudefs/blob/main/docs/reference/health.md"

// Check is a row of the table.
type Check struct {
	Code     Code
	Severity Severity
	// Summary says what has happened, and Action what to do, with commands in double quotes.
	Summary, Action string
	// Procedure is the section of docs/operate that has the details, if any.
	Procedure string
	// External is set if only an alert rule evaluates the check.
	External bool
	// Planned is set if any maintenance can cause the failure, also while its server is running.
	Planned bool

	unmutable bool   // although it is a warning
	alert     string // if it differs from the general rule for the severity
}

// Mutable reports whether the check can be muted.
func (c Check) Mutable() bool { return c.Severity == Warning && !c.unmutable }

// Alert returns the name of the alert rule that fires for the check.
func (c Check) Alert() string {
	switch {
	case c.alert != "":
		return c.alert
	case c.Severity == Critical:
		return alertCritical
	}
	return alertWarning
}

// Runbook returns the URL of the check's runbook.
func (c Check) Runbook() string { return runbookPage + "#" + string(c.Code) }

// All returns the checks, the most severe first.
func All() []Check { return slices.Clone(table) }

// Find returns the check that has a code.
func Find(code Code) (Check, bool) {
	i := slices.IndexFunc(table, func(c Check) bool { return c.Code == code })
	if i < 0 {
		return Check{}, false
	}
	return table[i], true
}

// Parse is Find for a user's input. Its error is of kind cfs.NotFound.
func Parse(code string) (Check, error) {
	c, ok := Find(Code(code))
	if !ok {
		return c, cfs.Errorf("", cfs.NotFound, `unknown health check %.64q: "cfs admin health --all" lists the codes`, code)
	}
	return c, nil
}

// Check returns the row of one of this package's constants.
func (code Code) Check() Check {
	c, _ := Find(code)
	return c
}
