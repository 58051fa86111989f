package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/mgmt/internal/apidoc"
)

// userView returns the view of a user that can list only "/" and "/open".
func userView() *view {
	return &view{dirs: map[string]dirAccess{"/": {true, true}, "/open": {true, true}, "/closed": {}}}
}

func TestConflictsAreFiltered(t *testing.T) {
	all := []admin.ReplicationConflict{
		{Path: "/open/oldest"},
		{Path: "/open/a", Kept: "/closed/secret"},
		{Path: "/closed/secret", Kept: "/open/b"},
		{Path: ".../secret"},
		{Path: "/open/c", Kept: "/open/c.conflict", Detail: "secret"},
		{Path: "/closed/dir/secret"},
	}
	var got string
	for _, c := range userView().newestConflicts(all, 2) {
		got += fmt.Sprintf("%s,%s,%s;", c.Path, c.Kept, c.Detail)
	}
	if want := "/open/a,,;/open/c,/open/c.conflict," + hiddenError + ";"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := (&view{all: true}).newestConflicts(all, 10); fmt.Sprint(got) != fmt.Sprint(all) {
		t.Errorf("an administrator sees %v", got)
	}
}

func TestReplicationErrorsAreRedacted(t *testing.T) {
	const cause, alarm = "b: create /closed/secret", "replication keeps failing at b: create /closed/secret"
	s := &admin.Status{
		Replication: &admin.ReplicationStatus{LastError: cause, Alarm: alarm},
		Health:      admin.Health{Problems: []string{alarm}, Reasons: []admin.Reason{{Text: alarm}}},
	}
	count := func(v *view, text string) int {
		raw, err := apidoc.Marshal(v.redactStatus(s))
		if err != nil {
			t.Fatal(err)
		}
		return strings.Count(string(raw), text)
	}
	// The administrator comes last, to show that the shared status is unchanged.
	if count(userView(), "secret") != 0 || count(userView(), "keeps failing") != 3 || count(&view{all: true}, "secret") != 4 {
		t.Errorf("wrong redaction of %+v", s)
	}
}

func TestPolicyDifferencesAreRedacted(t *testing.T) {
	s := &admin.Status{Replication: &admin.ReplicationStatus{
		PolicyDifferences: []string{"quota of /closed/secret"}, PolicyDifferenceCount: 1,
		PolicyNote: "cannot merge /closed/secret",
	}}
	if got := userView().redactStatus(s).Replication; len(got.PolicyDifferences) > 0 || got.PolicyNote != "" || got.PolicyDifferenceCount != 1 {
		t.Errorf("a user sees %#v", *got)
	}
	if got := (&view{all: true}).redactStatus(s).Replication; len(got.PolicyDifferences) != 1 || got.PolicyNote == "" {
		t.Errorf("an administrator sees %#v", *got)
	}
}

func TestStatusPathsAreRedacted(t *testing.T) {
	for dir, mentions := range map[string]int{"/open/dir": 4, "/closed/dir": 0} {
		text := fmt.Sprintf(`schedule "secret" of %q is failing: it was set for "/closed/secret"`, dir)
		reason := admin.Reason{Text: text, Path: dir, Summary: fmt.Sprintf("a schedule of %q is failing", dir)}
		reason.NextStep, reason.AnonymousStep = "Delete the snapshot secret.", "Delete a snapshot."
		s := &admin.Status{
			FileBackup: &admin.FileBackup{LastNS: 12345, Path: dir},
			Health:     admin.Health{Warnings: []string{text}, Reasons: []admin.Reason{reason}},
		}
		check := func(v *view, counts map[string]int) {
			raw, err := apidoc.Marshal(v.redactPaths(s))
			if err != nil {
				t.Fatal(err)
			}
			for text, want := range counts {
				if got := strings.Count(string(raw), text); got != want {
					t.Errorf("%q occurs %d times, want %d: %s", text, got, want, raw)
				}
			}
		}
		check(userView(), map[string]int{dir: mentions, "secret": 0, "is failing": 2, "12345": 1})
		check(&view{all: true}, map[string]int{dir: 4, "secret": 5})
	}
}
