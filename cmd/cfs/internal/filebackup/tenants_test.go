package filebackup

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

func TestGrantsAndOwnerQuotasRoundTrip(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		a := testcluster.New(t, testcluster.Options{World: w, TLS: true}).Admin
		want := settings{
			Volumes: []volume{{Path: "."}, {Path: "home"}},
			Owners:  []ownerQuota{{volume{"home", cfs.NoLimit, 0}, cfs.OwnerUser, 7}, {volume{"home", 1, 2}, cfs.OwnerGroup, cfs.DefaultOwner}},
			Grants:  []grant{{"team", []escaped{"home"}, []escaped{"."}, admin.RateLimit{Ops: 50}}},
		}
		for _, dir := range []string{"/first", "/second"} {
			restoreErr := want.restore(t.Context(), a, dir, func(string) {})
			raw, saveErr := saveSettings(t.Context(), a, dir)
			got, err := parseSettings(bytes.NewReader(raw))
			if dir == "/second" {
				want.Grants = nil // The existing grant keeps its paths.
			}
			if err = errors.Join(restoreErr, saveErr, err); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s has %+v, want %+v: %v", dir, got, want, err)
			}
		}
	})
}
