package perf

import (
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/perf/internal/costs"
)

func TestCostTableHasEveryCase(t *testing.T) {
	text, err := embedded.ReadFile("targets/ci/costs.json")
	if err != nil {
		t.Fatal(err)
	}
	f, err := parseTargets("costs.json", text)
	if err != nil {
		t.Fatal(err)
	}
	var got []costs.Case
	for _, l := range f.plan.(*costsConfig).Limits {
		got = append(got, l.Case)
	}
	if want := costs.Cases(); !slices.Equal(got, want) {
		t.Errorf("the table has the rows %v, want %v", got, want)
	}
	f.Relax()
	if want := len(got) * len(costColumns); len(f.Targets) != want {
		t.Errorf("CI checks %d cells, want %d", len(f.Targets), want)
	}
}

func TestCostLimits(t *testing.T) {
	const table = `{"bench": "costs", "params": {"rounds": 1, "limits": [
	  {"front": "nfs3", "work": "list", "acl": false, "queries": 4, "trips": 4},
	  {"front": "nfs3", "work": "list", "acl": true, "queries": 4, "trips": 4}]}}`
	f, err := parseTargets("costs.json", []byte(table))
	if err != nil {
		t.Fatal(err)
	}
	plain, withACL := costs.Case{Front: "nfs3", Work: "list"}, costs.Case{Front: "nfs3", Work: "list", ACL: true}
	rep := newReport("costs", "")
	for c, cost := range map[costs.Case]costs.Cost{plain: {Queries: 4, Entries: 1, Trips: 4}, withACL: {Queries: 4, Trips: 5}} {
		v, err := costValues(c, cost)
		if err != nil {
			t.Fatal(err)
		}
		rep.row(costLabels(c), nil).Rounds = []Values{v}
	}
	verdicts, _, err := attempt(f, nil, func(int) (*Report, error) { return rep.finish(), nil })
	missed := (&GateReport{Verdicts: verdicts}).Missed()
	if want := []string{"nfs3-list-entries", "nfs3-list-acl-trips"}; err != nil || !slices.Equal(missed, want) {
		t.Errorf("missed %q, %v; want %q", missed, err, want)
	}

	if _, err := costValues(plain, costs.Cost{}); err == nil {
		t.Error("a cold listing without a query was accepted")
	}
	if _, err := parseTargets("costs.json", []byte(strings.Replace(table, "list", "read-direct", 1))); err == nil {
		t.Error("a direct read over NFS was accepted")
	}
}
