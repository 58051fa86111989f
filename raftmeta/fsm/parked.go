package fsm

import "github.com/claudefs/claudefs/cfs"

// ParkedStripes returns, for each group, the number of stripes that only backups retain. It takes
// time in proportion to their number.
func ParkedStripes(r Reader) (map[cfs.PGID]uint64, error) {
	t, counts := &tx{kv: r}, map[cfs.PGID]uint64{}
	from := parkedKey(0, nil)
	t.scan(from, []byte{prefixBackup, backupParked + 1}, func(key, _ []byte) bool {
		ref, ok := stripeOfKey(key[min(len(from), len(key)):])
		if !ok {
			t.corrupt(key)
			return false
		}
		counts[ref.PG]++
		return true
	})
	return counts, t.err
}
