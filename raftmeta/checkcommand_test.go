package raftmeta

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
)

func TestSessionMayNotSetTheLeadersFields(t *testing.T) {
	unlink, take := cfs.Op{Kind: cfs.OpUnlink}, ops.Service{Step: cfs.ServiceTake}.Op()
	for name, tc := range map[string]struct {
		command []cfs.Op
		want    cfs.Kind
	}{
		"plain unlink":      {[]cfs.Op{unlink}, cfs.KindOK},
		"purge":             {[]cfs.Op{ops.Purge{}.Op()}, cfs.BadRequest},
		"others' holds":     {[]cfs.Op{{Kind: cfs.OpUnlink, Holds: []cfs.SessionID{2}}}, cfs.BadRequest},
		"approved acquire":  {[]cfs.Op{ops.Acquire{Approved: true}.Op()}, cfs.BadRequest},
		"take":              {[]cfs.Op{take}, cfs.KindOK},
		"take with another": {[]cfs.Op{unlink, take}, cfs.BadRequest},
	} {
		if err := checkCommand(&cfs.Command{Session: 1, Ops: tc.command}, nil); cfs.KindOf(err) != tc.want {
			t.Errorf("%s: error = %v, want %v", name, err, tc.want)
		}
	}
}
