package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// startPublish replaces a file as editors and git do: write, close and rename, without a sync. A
// reader at either site must find a whole version at every moment.
func startPublish(ctx context.Context, r *run) func(*mount) {
	const name = "published"
	writer := r.sites[0].steady[2]
	dir := writer.mkdir(cfs.RootIno, "publish")
	version := func(size int) []byte { return content(uint64(size), 0, size) }
	r.must(writer.writeFile(within(callTimeout), dir, name, 0, version(1)))
	r.drain()
	r.repeat(ctx, time.Second, func(ctx context.Context, rng *rand.Rand) {
		temp, data := fmt.Sprint("temp-", rng.Uint64()), version(anySize(rng))
		err := writer.writeAndClose(ctx, dir, temp, data)
		if err == nil {
			err = writer.Rename(ctx, root, dir, temp, dir, name, 0)
		}
		r.note(writer, err, "publish %d bytes", len(data))
	})
	read := func(ctx context.Context, m *mount, dir cfs.Ino) error {
		data, err := m.readFile(ctx, dir, name)
		if err == nil && (len(data) == 0 || !bytes.Equal(data, version(len(data)))) {
			return fmt.Errorf("the published file has %d bytes: %w", len(data), errWrongContent)
		}
		return err
	}
	r.repeat(ctx, 300*time.Millisecond, func(ctx context.Context, rng *rand.Rand) {
		m := r.anyMount(rng)
		m.checkUsable(ctx, writer.site, "publish", func(dir cfs.Ino) error { return read(ctx, m, dir) })
	})
	return func(m *mount) { r.must(read(within(settleTimeout), m, dir)) }
}

func TestReadersSeeWholeFilesAndCurrentModes(t *testing.T) {
	p := threeServers()
	p.Sites, p.Duration = append(p.Sites, layout{1, 3}), 15*time.Second
	p.Workloads, p.Faults = []string{"publish", "permissions"}, []string{"latency", "client blip"}
	p.PairWorkloads = []string{"checkpoints", "markers"}
	simulate(t, p, (*run).execute)
}
