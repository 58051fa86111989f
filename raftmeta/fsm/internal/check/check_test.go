package check_test

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/check"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn/txntest"
)

// The tests of package fsm damage states that use every feature. These need only the schema.
func TestRunNamesTheFault(t *testing.T) {
	for want, row := range map[string][2][]byte{
		"":                             {schema.XattrKey(cfs.RootIno, "user.a"), schema.EncodeBytes(nil)},
		"has no inode":                 {schema.XattrKey(7, "user.a"), schema.EncodeBytes(nil)},
		"inode 7 does not exist":       {schema.DirentKey(cfs.RootIno, "f"), schema.EncodeDirent(schema.Dirent{Ino: 7, Mode: cfs.ModeRegular})},
		"invalid identity record":      {schema.TokenKey("id"), {schema.RecordVersion}},
		"level has an invalid length":  {schema.CounterKey(schema.Level), {1}},
		`"\x00" has an unknown prefix`: {{0}, {1}},
		`"~" has an unknown prefix`:    {{'~'}, {1}},
		"invalid use gap record":       {{'B'}, {1}},
		`"\xff" has an unknown prefix`: {{0xff}, {1}},
	} {
		kv := txntest.KV{}
		if err := fsm.Bootstrap(kv, "test", 1); err != nil {
			t.Fatal(err)
		}
		kv[string(row[0])] = row[1]
		r, err := check.Run(kv, 1)
		if err != nil || int(r.Faults) != min(len(want), 1) || !strings.Contains(strings.Join(r.Examples, ""), want) {
			t.Errorf("got %+v, %v; want %q", r, err, want)
		}
	}
}
