package dirsettings

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func TestRestoreAddsOnlyWhatIsMissing(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		cluster, ctx := testcluster.New(t, testcluster.Options{World: w, TLS: true}), t.Context()
		a := cluster.Admin
		saved := Settings{
			Volumes:   []volume{{Path: "."}, {Path: "home", QuotaInodes: 100}},
			Schedules: []schedule{{"home", "daily", 24 * time.Hour, 3, 48 * time.Hour}},
			Owners:    []ownerQuota{{volume{"home", cfs.NoLimit, 0, false, false}, cfs.OwnerUser, 7}, {volume{"home", 1, 2, false, false}, cfs.OwnerGroup, cfs.DefaultOwner}},
			Grants:    []grant{{"team", []Escaped{"home"}, []Escaped{"."}, admin.RateLimit{Ops: 50}, true}},
		}
		restore := func(s Settings, to Target, state State, want Settings, notRestored ...string) {
			t.Helper()
			to.Dirs = map[Escaped]State{".": state, "home": state}
			report, restoreErr := s.Restore(ctx, a, to)
			got, err := Read(ctx, a, to.Dir)
			if err = errors.Join(restoreErr, err); err != nil || !reflect.DeepEqual(*got, want) {
				t.Errorf("%s has %+v, want %+v: %v", to.Dir, got, want, err)
			}
			if !slices.EqualFunc(report.NotRestored, notRestored, strings.HasPrefix) {
				t.Errorf("%s: did not restore %q, want %q", to.Dir, report.NotRestored, notRestored)
			}
		}
		c := cluster.NewClient(t, client.Config{})
		for _, name := range []string{"first", "copy"} {
			dir, err := c.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeDir|0o755, 0, "", true)
			if _, homeErr := c.Create(ctx, cfs.Cred{}, dir.Ino, "home", cfs.ModeDir|0o755, 0, "", true); err != nil || homeErr != nil {
				t.Fatal(err, homeErr)
			}
		}
		first := Target{Dir: "/first", Schedules: true}
		restore(saved, first, Absent, Settings{})
		restore(saved, Target{Dir: "/first", Schedules: true, DryRun: true}, Restored, Settings{})
		restore(saved, first, Kept, Settings{}, `volume "/first"`, `volume "/first/home"`, "quota of user 7", "quota of group default", "schedule", "grant")
		restore(saved, first, Restored, saved)
		restore(saved, first, Restored, saved)

		changed := Settings{
			Volumes:   []volume{{Path: "home", QuotaInodes: 5}},
			Schedules: []schedule{{Path: "home", Name: "daily", Every: time.Hour, Keep: 1}},
			Owners:    []ownerQuota{{volume{"home", 9, 9, false, false}, cfs.OwnerUser, 7}},
			Grants:    []grant{{"team", []Escaped{"."}, nil, admin.RateLimit{}, false}},
		}
		restore(changed, first, Restored, saved, "quota of volume", "quota of user 7", `schedule "daily"`, `grant "team"`)
		restore(saved, Target{Dir: "/copy"}, Restored, Settings{Volumes: saved.Volumes, Owners: saved.Owners}, `schedule "daily"`, `grant "team"`)
	})
}

func TestSettingsFormat(t *testing.T) {
	got, err := Parse(strings.NewReader(`{"volumes": [{"path": "a/%FF", "quota_bytes": 1, "quota_inodes": 2}],
		"schedules": [{"path": ".", "name": "n", "every_ns": 3, "keep": 4}]}`))
	want := &Settings{
		Volumes:   []volume{{Path: "a/\xff", QuotaBytes: 1, QuotaInodes: 2}},
		Schedules: []schedule{{Path: ".", Name: "n", Every: 3, Keep: 4}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := Parse(strings.NewReader(`{"unknown": []}`)); err == nil {
		t.Error("an unknown setting was ignored")
	}
}

func FuzzSettingsStayInDestination(f *testing.F) {
	f.Add(`{"volumes": [{"path": "../x"}, {"path": "/%2E%2E/y"}, {"path": "."}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse(strings.NewReader(text))
		if err != nil {
			return
		}
		for _, rel := range s.Paths() {
			if _, inside := Relative("/to", Resolve("/to", rel)); !inside {
				t.Errorf("%q leaves the destination", rel)
			}
		}
	})
}
