package stream

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
)

// manyExtents is more than a truncation removes by itself.
const manyExtents = cfs.MaxCommandExtents + 100

// fragmenter changes two files that have many extents, at both sites.
type fragmenter struct {
	rng       *rand.Rand
	snapshots map[*testSite]map[cfs.Ino]map[string]string // their files, by root
	backups   map[*testSite]uint64
}

// scatter writes single bytes to every other offset from one on. Half of them are inline.
func (g *fragmenter) scatter(s *testSite, i cfs.Ino, off uint64, count int) {
	for ; count > 0; count -= 600 {
		data := make([]byte, min(count, 600))
		for k := range data {
			data[k] = byte(1 + g.rng.IntN(255))
		}
		put := s.put(s.user, data)
		op := cfs.Op{Kind: cfs.OpWrite, Ino: i, Epochs: put.Epochs}
		for k := range uint64(len(data)) {
			x := put.Extents[0].Slice(k, k+1)
			if k%2 == 1 {
				x = inline(0, string(data[k:k+1]))
			}
			x.Off, off = off, off+2
			op.Extents = append(op.Extents, x)
		}
		s.do(op)
		put.Release()
	}
}

func (g *fragmenter) changeFile(s *testSite) {
	name := fmt.Sprint(g.rng.IntN(2))
	i, off := s.ino(name), uint64(g.rng.IntN(manyExtents))
	if i == 0 {
		s.sh("write " + name + " x")
		g.scatter(s, s.ino(name), 0, manyExtents)
		return
	}
	switch g.rng.IntN(8) {
	case 0:
		g.scatter(s, i, off, manyExtents)
	case 1, 2:
		g.scatter(s, i, 3*off, 3)
	case 3, 4: // It is cfs.Busy while an earlier one is pending.
		s.apply(s.user, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetSize, Attr: cfs.Attr{Size: off / 8 * uint64(g.rng.IntN(3))}})
	case 5:
		kind := []cfs.ExtentKind{cfs.ExtentHole, cfs.ExtentUnwritten}[g.rng.IntN(2)]
		s.do(cfs.Op{Kind: cfs.OpWrite, Ino: i, KeepSize: true, Extents: []cfs.Extent{{Off: 2 * off, Len: 500, Kind: kind}}})
	case 6:
		s.sh("rm " + name)
	case 7:
		s.sh("mv " + name + " " + fmt.Sprint(g.rng.IntN(2)))
	}
}

func (g *fragmenter) administer(s *testSite) {
	switch g.rng.IntN(6) {
	case 0, 1:
		if reply := s.apply(nil, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: fmt.Sprint(g.rng.IntN(3))}); reply.Kind == cfs.KindOK {
			g.snapshots[s][reply.Results[0].Attr.Ino] = s.files(cfs.RootIno)
		}
	case 2:
		if reply := s.apply(nil, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: cfs.RootIno, Name: fmt.Sprint(g.rng.IntN(3))}); reply.Kind == cfs.KindOK {
			maps.DeleteFunc(g.snapshots[s], func(root cfs.Ino, _ map[string]string) bool {
				return root.SnapshotSlot() == reply.Results[0].Attr.Ino.SnapshotSlot()
			})
		}
	case 3:
		if id := g.backups[s]; id == 0 {
			g.backups[s] = s.lead(cfs.Op{Kind: cfs.OpSetBackup}).Index
		} else {
			s.lead(cfs.Op{Kind: cfs.OpDropBackup, Index: id})
			delete(g.backups, s)
		}
	case 4:
		s.loseOutbox()
	case 5:
		s.lead(cfs.Op{Kind: cfs.OpReap})
	}
}

// TestFilesWithManyExtents covers what the small files of TestModel do not have: staged maps, pins
// and pending truncations, also under snapshots and backups, and with appliers that are killed.
func TestFilesWithManyExtents(t *testing.T) {
	testkit.Bulk(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			a, b := newPair(t)
			sites := [...]*testSite{a, b}
			g := &fragmenter{rand.New(rand.NewPCG(seed, 0)), map[*testSite]map[cfs.Ino]map[string]string{a: {}, b: {}}, map[*testSite]uint64{}}
			for _, s := range sites {
				s.configure(func(c *repl.Config) { c.ConflictCopies = 1 })
				s.beforeCommand = func(ops []cfs.Op) error {
					switch g.rng.IntN(40) {
					case 0:
						if len(ops) > 1 { // of the applier
							return errKilled
						}
					case 1:
						g.changeFile(sites[g.rng.IntN(2)])
					case 2:
						g.administer(sites[g.rng.IntN(2)])
					}
					return nil
				}
			}
			for range 40 {
				switch s := sites[g.rng.IntN(2)]; g.rng.IntN(4) {
				case 0:
					g.administer(s)
				case 1:
					s.catchUp()
				default:
					g.changeFile(s)
				}
			}
			a.beforeCommand, b.beforeCommand = nil, nil
			drain(a, b)
			a.tick(time.Minute)
			b.tick(time.Minute)
			wantEqual(a, b)
			for _, s := range sites {
				s.reap()
				s.wantSound()
				for root, files := range g.snapshots[s] {
					if !maps.Equal(s.files(root), files) {
						t.Errorf("site %d: the snapshot %x has changed", s.number, root)
					}
				}
			}
			if !maps.Equal(a.files(cfs.RootIno), b.files(cfs.RootIno)) {
				t.Error("the files differ")
			}
		})
	}
}
