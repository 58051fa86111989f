package client_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// dataSet is directories of equally many files of one size.
type dataSet struct {
	cl           *cluster
	dirs, perDir int
	data         []byte
	order        []int
}

// writeDataSet returns the data set while its writer still has the files' leases.
func (cl *cluster) writeDataSet(t *testing.T, dirs, perDir, size int) *dataSet {
	s := &dataSet{cl, dirs, perDir, randomBytes(1, size+dirs*perDir), rand.New(rand.NewPCG(1, 1)).Perm(dirs * perDir)}
	c := cl.mount(t, writeBehind)
	for d := range dirs {
		dir, err := c.Create(t.Context(), me, cfs.RootIno, fmt.Sprint("d", d), cfs.ModeDir|0o755, 0, "", true)
		must(t, err)
		for i := d * perDir; i < (d+1)*perDir; i++ {
			untar(t, c, dir.Ino, fmt.Sprint(i), s.content(i))
		}
	}
	must(t, c.SyncAll(t.Context()))
	return s
}

func (s *dataSet) content(i int) []byte { return s.data[i:][:len(s.data)-len(s.order)] }

// read reads files below root, and returns the queries for each.
func (s *dataSet) read(t *testing.T, c *client.Client, root cfs.Ino, files []int) float64 {
	queries := s.cl.countQueries()
	for _, i := range files {
		dir, err := c.Lookup(t.Context(), root, fmt.Sprint("d", i/s.perDir))
		must(t, err)
		same(t, fmt.Sprint("file ", i), readIn(t, c, dir.Ino, fmt.Sprint(i)), s.content(i))
	}
	n := queries(cfs.QueryLookup) + queries(cfs.QueryReadDir) + queries(cfs.QueryExtents) + queries(cfs.QueryGetAttr)
	return float64(n) / float64(len(files))
}

func TestShuffledEpochOpensInBulk(t *testing.T) {
	testkit.Slow(t)
	testkit.Bulk(t)
	for _, size := range []int{4000, 110_000} {
		runInBubble(t, fmt.Sprint(size), func(t *testing.T) {
			cl := newCluster(t, oneDevice)
			s := cl.writeDataSet(t, 4+8000/size*4, 120, size)
			time.Sleep(10 * time.Second)
			reader := cl.mount(t)
			time.Sleep(time.Second)
			if n := s.read(t, reader, cfs.RootIno, s.order); n > 0.15 {
				t.Errorf("a file took %.2f queries, want at most 0.15", n)
			}

			const mounts = 16
			var fetched uint64
			for m, share := 0, len(s.order)/mounts; m < mounts; m++ {
				c := cl.mount(t)
				time.Sleep(time.Second)
				s.read(t, c, cfs.RootIno, s.order[m*share:][:share])
				fetched += counter(t, c, "bytes_fetched") + counter(t, c, "inline_bytes_fetched")
			}
			if all := uint64(len(s.order) * size); fetched > 2*all {
				t.Errorf("%d mounts fetched %d bytes of a data set of %d", mounts, fetched, all)
			}
		})
	}
}

func TestRemovalRecallsFreshFilesTogether(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		c := cl.mount(t, writeBehind)
		s := cl.writeDataSet(t, 4, 40, 100)
		_, commands := cl.countCommands()
		for d := range s.dirs {
			dir, err := c.Lookup(ctx, cfs.RootIno, fmt.Sprint("d", d))
			must(t, err)
			for _, name := range names(t, c, dir.Ino) {
				_, err := c.Lookup(ctx, dir.Ino, name)
				must(t, err)
				must(t, c.Unlink(ctx, me, dir.Ino, name))
			}
		}
		if must(t, c.SyncAll(ctx)); commands() > 6*s.dirs {
			t.Errorf("%d directories took %d commands", s.dirs, commands())
		}
	})
}
