package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// ParkedStripes returns, for each group, the number of stripes that only backups retain. It takes
// time in proportion to their number.
func ParkedStripes(r Reader) (map[cfs.PGID]uint64, error) {
	t, counts := inspect(r), map[cfs.PGID]uint64{}
	from := schema.ParkedKey(0, nil)
	t.Scan(from, []byte{schema.PrefixBackup, schema.BackupParked + 1}, func(key, _ []byte) bool {
		ref, ok := schema.StripeOfKey(key[min(len(from), len(key)):])
		if !ok {
			t.Corrupt(key)
			return false
		}
		counts[ref.PG]++
		return true
	})
	return counts, t.Err()
}
