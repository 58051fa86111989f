package clientsize

import "testing"

func TestFor(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for _, c := range []struct {
		memory int64
		cores  int
		want   Windows
	}{
		{256 * mib, 64, Windows{32 * mib, 32 * mib, 64 * mib, 4}},
		{24 * gib, 2, Windows{256 * mib, gib, 64 * mib, 4}},
		{8 * gib, 64, Windows{512 * mib, gib, 64 * mib, 4}},
		{256 * gib, 64, Windows{1280 * mib, 4 * gib, 512 * mib, 16}},
		{2048 * gib, 192, Windows{1280 * mib, 4 * gib, 512 * mib, 16}},
	} {
		w := For(c.memory, c.cores)
		if total := HeapBytes(c.memory, w.WriteBytes) + w.ReadBytes; w != c.want || total > c.memory*3/4 {
			t.Errorf("%d MiB, %d cores: got %+v and %d MiB in all, want %+v", c.memory/mib, c.cores, w, total/mib, c.want)
		}
	}
}
