package raftmeta

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// largestCommands prepare a state, and return the most expensive command of a kind that a client of
// this version or the leader sends. A name is that of the operation, with an optional variant.
var largestCommands = map[string]func(w *workbench) []cfs.Op{
	"create": func(w *workbench) []cfs.Op { return w.createOps(fsm.MaxOps, cfs.ModeRegular) },
	"link": func(w *workbench) []cfs.Op {
		inos := w.files(fsm.MaxOps, 0)
		return opsOf(len(inos), func(i int) cfs.Op {
			return cfs.Op{Kind: cfs.OpLink, Ino: inos[i], Dir: w.dir, Name: fmt.Sprint("l", i)}
		})
	},
	"unlink": func(w *workbench) []cfs.Op {
		w.files(fsm.MaxOps, 60)
		return w.onNames(fsm.MaxOps, cfs.Op{Kind: cfs.OpUnlink})
	},
	"unlink/xattrs and locks": func(w *workbench) []cfs.Op {
		for _, ino := range w.files(fsm.MaxOps, 0) {
			w.do(opsOf(24, func(i int) cfs.Op { return cfs.Op{Kind: cfs.OpSetXattr, Ino: ino, Name: fmt.Sprint("user.", i)} })...)
			w.do(lockOps(ino, 24)...)
		}
		return w.onNames(fsm.MaxOps, cfs.Op{Kind: cfs.OpUnlink})
	},
	"rmdir": func(w *workbench) []cfs.Op {
		w.do(w.createOps(fsm.MaxOps, cfs.ModeDir)...)
		return w.onNames(fsm.MaxOps, cfs.Op{Kind: cfs.OpRmdir})
	},
	"rename": func(w *workbench) []cfs.Op {
		w.files(2*fsm.MaxOps, 16)
		return opsOf(fsm.MaxOps, func(i int) cfs.Op {
			return cfs.Op{Kind: cfs.OpRename, Dir: w.dir, Name: fmt.Sprint(2 * i), NewDir: w.dir, NewName: fmt.Sprint(2*i + 1)}
		})
	},
	"setattr":         onFiles(fsm.MaxOps, 16, cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetSize}),
	"setattr/shorten": onFiles(1, cfs.MaxCommandExtents, cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetSize, Attr: cfs.Attr{Size: 1}}),
	"setattr/cut":     onFiles(1, fsm.MaxReplaced, cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetSize, Attr: cfs.Attr{Size: 1}}),
	"setxattr":        onFiles(fsm.MaxOps, 0, cfs.Op{Kind: cfs.OpSetXattr, Name: "user.a", Value: make([]byte, 1024)}),
	"removexattr": func(w *workbench) []cfs.Op {
		inos := w.files(fsm.MaxOps, 0)
		w.do(onEach(inos, cfs.Op{Kind: cfs.OpSetXattr, Name: "user.a"})...)
		return onEach(inos, cfs.Op{Kind: cfs.OpRemoveXattr, Name: "user.a"})
	},
	"write": func(w *workbench) []cfs.Op {
		return []cfs.Op{w.writeOp(w.files(1, 0)[0], 0, cfs.MaxCommandExtents, benchStripe)}
	},
	"write/random":            randomWrites(0, 0),
	"write/random overwrites": randomWrites(2*cfs.MaxCommandExtents, benchStripe),
	"write/random splits":     randomWrites(cfs.MaxCommandExtents, 4*benchStripe),
	"write/punch":             onFiles(1, 256, cfs.Op{Kind: cfs.OpWrite, Flags: cfs.WriteDivisible, Extents: []cfs.Extent{{Len: 1 << 40, Kind: cfs.ExtentHole}}}),
	"write/over fragments": func(w *workbench) []cfs.Op {
		return []cfs.Op{w.writeOp(w.files(1, fsm.MaxReplaced)[0], 0, cfs.MaxCommandExtents, 4*benchStripe)}
	},
	"swap": func(w *workbench) []cfs.Op {
		old := w.writeOp(w.files(1, 0)[0], 0, cfs.MaxCommandExtents-32, benchStripe)
		w.do(old)
		op := w.writeOp(old.Ino, 0, len(old.Extents)/32, 32*benchStripe)
		op.Kind, op.Expect = cfs.OpSwap, old.Extents
		return []cfs.Op{op}
	},
	"relocate": func(w *workbench) []cfs.Op {
		old := w.writeOp(w.files(1, 0)[0], 0, fsm.MaxOps, benchStripe)
		w.do(old)
		return opsOf(fsm.MaxOps, func(i int) cfs.Op {
			op := w.writeOp(old.Ino, 0, 1, benchStripe)
			op.Kind, op.Flags, op.Expect = cfs.OpRelocate, 1, old.Extents[i:i+1]
			return op
		})
	},
	"release": func(w *workbench) []cfs.Op { return onEach(orphans(w, fsm.MaxOps), cfs.Op{Kind: cfs.OpRelease}) },
	"lock": func(w *workbench) []cfs.Op { // The cost is proportional to the file's locks.
		ops := lockOps(w.files(1, 0)[0], fsm.MaxInodeLocks/4)
		w.do(ops...)
		return ops[:4]
	},
	"lock/return leases": func(w *workbench) (ops []cfs.Op) {
		for _, ino := range w.files(fsm.MaxOps/cfs.MaxLeasedLocks, 0) {
			for i, op := range lockOps(ino, cfs.MaxLeasedLocks) {
				if i == 0 {
					op.Flags = cfs.LockKeep
					w.do(op)
				}
				op.Flags = cfs.LockUnderLease
				ops = append(ops, op)
			}
		}
		return ops
	},
	"surrender": func(w *workbench) []cfs.Op {
		inos := w.files(fsm.MaxOps, 0)
		w.do(onEach(inos, cfs.Op{Kind: cfs.OpAcquireFile, Exclusive: true})...)
		return onEach(inos, cfs.Op{Kind: cfs.OpSurrender})
	},
	"acquire_file": onFiles(fsm.MaxOps, 0, cfs.Op{Kind: cfs.OpAcquireFile, Exclusive: true}),
	"set_range_holder": func(w *workbench) []cfs.Op {
		settings := w.clusterMap().Settings
		settings.BufferSharedWrites = true
		w.do(cfs.Op{Kind: cfs.OpSetSettings, Settings: settings})
		return lastOf(w, onEach(w.files(cfs.MaxRangedFiles, 0), cfs.Op{Kind: cfs.OpSetRangeHolder, Hold: true}))
	},
	"service": func(w *workbench) []cfs.Op {
		w.do(cfs.Op{Kind: cfs.OpService, Flags: uint32(cfs.ServiceTake), Name: "nfs"})
		return opsOf(fsm.MaxOps, func(i int) cfs.Op {
			return cfs.Op{Kind: cfs.OpService, Flags: uint32(cfs.ServiceAdd), Name: "nfs", NewName: fmt.Sprint(i)}
		})
	},
	"acquire":    onTree(cfs.Op{Kind: cfs.OpAcquire, Exclusive: true}),
	"grant_inos": only(cfs.Op{Kind: cfs.OpGrantInos, Dir: cfs.RootIno, Index: fsm.MaxInoGrant}),

	"open_session": only(cfs.Op{Kind: cfs.OpOpenSession}),
	"expire_session": func(w *workbench) []cfs.Op {
		inos := orphans(w, 2*fsm.MaxOps)
		return opsOf(fsm.MaxOps, func(i int) cfs.Op {
			if i > 0 {
				w.session = w.do(cfs.Op{Kind: cfs.OpOpenSession})[0].Session
			}
			w.do(lockOps(inos[i], 32)...)
			return cfs.Op{Kind: cfs.OpExpireSession, Sess: w.session}
		})
	},
	"suspend_session": func(w *workbench) []cfs.Op {
		record := fsm.Suspension{Written: w.files(fsm.MaxOps, 0), Complete: true}
		return opsOf(maxSuspensions, func(int) cfs.Op {
			return cfs.Op{Kind: cfs.OpSuspendSession, Sess: w.do(cfs.Op{Kind: cfs.OpOpenSession, Hold: true})[0].Session, Value: record.Encode()}
		})
	},
	"replay": func(w *workbench) []cfs.Op {
		orphans(w, 2*fsm.MaxOps)
		w.do(cfs.Op{Kind: cfs.OpSuspendSession, Sess: w.session, Value: fsm.Suspension{Complete: true}.Encode()})
		return []cfs.Op{{Kind: cfs.OpReplay, Sess: w.session, Flags: uint32(cfs.ReplayRelease)}}
	},

	"set_volume": onTree(cfs.Op{Kind: cfs.OpSetVolume, Exclusive: true}),
	"set_volume/directories": func(w *workbench) []cfs.Op {
		w.do(w.createOps(2048, cfs.ModeDir)...)
		return []cfs.Op{{Kind: cfs.OpSetVolume, Ino: w.dir, Exclusive: true}}
	},
	"remove_volume":   onTree(cfs.Op{Kind: cfs.OpSetVolume, Exclusive: true}, cfs.Op{Kind: cfs.OpRemoveVolume}),
	"set_owner_quota": onTree(cfs.Op{Kind: cfs.OpSetVolume, Exclusive: true}, userQuotaOp),
	"create_snapshot": onTree(cfs.Op{Kind: cfs.OpCreateSnapshot, Name: "s"}),
	"set_schedule":    onTree(cfs.Op{Kind: cfs.OpSetSchedule, Name: "s", Index: uint64(time.Hour), Flags: 1}),
	"delete_snapshot": func(w *workbench) []cfs.Op {
		removeAfter(w, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: w.dir, Name: "s"})
		return []cfs.Op{{Kind: cfs.OpDeleteSnapshot, Ino: w.dir, Name: "s"}}
	},
	"mark_overdue": func(w *workbench) []cfs.Op {
		w.do(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: w.dir, Name: "s"})
		return []cfs.Op{{Kind: cfs.OpMarkOverdue, Ino: w.dir, Name: "s", Hold: true}}
	},
	"reset_time": func(w *workbench) []cfs.Op {
		w.clockLeadNS = int64(24 * time.Hour)
		for i, ino := range w.files(1100, 0) {
			w.do(fsm.NoteGapOp(use.NoAtime, ino, "client"), cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: w.dir, Name: fmt.Sprint(i)})
		}
		w.clockLeadNS = 0
		return []cfs.Op{{Kind: cfs.OpResetTime}}
	},
	"note_use_gap": func(w *workbench) []cfs.Op { // The table is full.
		for _, ino := range w.files(1100, 0) {
			w.do(fsm.NoteGapOp(use.NoAtime, ino, "client"))
		}
		return []cfs.Op{fsm.NoteGapOp(use.NoAtime, w.dir, "client")}
	},
	"set_backup": onTree(cfs.Op{Kind: cfs.OpSetBackup, Name: "b"}),
	"drop_backup": func(w *workbench) []cfs.Op {
		return []cfs.Op{{Kind: cfs.OpDropBackup, Index: removeAfter(w, cfs.Op{Kind: cfs.OpSetBackup, Name: "b"})}}
	},
	"set_consumer": func(w *workbench) []cfs.Op {
		removeAfter(w, cfs.Op{Kind: cfs.OpSetConsumer, Name: "c"})
		return []cfs.Op{{Kind: cfs.OpSetConsumer, Name: "c", Index: w.index}}
	},
	"drop_consumer": func(w *workbench) []cfs.Op {
		removeAfter(w, cfs.Op{Kind: cfs.OpSetConsumer, Name: "c"})
		return []cfs.Op{{Kind: cfs.OpDropConsumer, Name: "c"}}
	},
	"reap": func(w *workbench) []cfs.Op { // Several queues have work at once.
		w.do(cfs.Op{Kind: cfs.OpSetBackup, Name: "b"})
		backup := w.index
		removeAfter(w, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: w.dir, Name: "s"})
		w.files(2048, 4)
		w.do(w.onNames(1024, cfs.Op{Kind: cfs.OpUnlink})...)
		w.do(cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: w.dir, Name: "s"}, cfs.Op{Kind: cfs.OpDropBackup, Index: backup})
		return []cfs.Op{{Kind: cfs.OpReap}}
	},
	"checkpoint": func(w *workbench) []cfs.Op { return []cfs.Op{fsm.Checkpoint{Trimmed: fillFeed(w)}.Op()} },
	"feed_done": func(w *workbench) []cfs.Op {
		pos := fillFeed(w)
		w.addNodes(100, 12)
		return lastOf(w, opsOf(6, func(i int) cfs.Op {
			return cfs.Op{Kind: cfs.OpFeedDone, Device: cfs.Device{ID: deviceOp(i/2, i%2).Device.ID, FeedPos: pos}}
		}))
	},

	"set_replication": func(w *workbench) []cfs.Op {
		w.pair()
		w.files(4, fsm.MaxReplaced)
		return []cfs.Op{{Kind: cfs.OpSetReplication, Value: repl.Encode(&repl.Config{Revision: 2})}}
	},
	"replicate": func(w *workbench) []cfs.Op {
		w.pair()
		removeAfter(w, cfs.Op{Kind: cfs.OpReap})
		c := repl.Control{Pairing: benchPairing, Collect: w.index, SetAside: w.files(fsm.MaxControlItems, 0)}
		return []cfs.Op{{Kind: cfs.OpReplicate, Value: repl.Encode(&c)}}
	},
	"merge": func(w *workbench) []cfs.Op {
		w.pair()
		return opsOf(fsm.MaxOps, func(i int) cfs.Op { return foreignFile(w, i) })
	},
	"stage": func(w *workbench) []cfs.Op {
		w.pair()
		op := w.writeOp(w.files(1, 0)[0], 0, cfs.MaxCommandExtents, benchStripe)
		op.Kind, op.Value = cfs.OpStage, repl.Encode(&repl.Stage{Version: foreignVersion, To: 1 << 40})
		return []cfs.Op{op}
	},
}

var (
	userQuotaOp    = cfs.Op{Kind: cfs.OpSetOwnerQuota, Ino: cfs.RootIno, Flags: uint32(cfs.OwnerUser), Index: 7, Quota: cfs.Quota{Inodes: 1}}
	foreignVersion = cfs.Version{Time: 1 << 62, Site: 1, Seen: [2]uint64{0, 1 << 62}}
)

func only(ops ...cfs.Op) func(*workbench) []cfs.Op { return func(*workbench) []cfs.Op { return ops } }

// onFiles applies op to each of n files.
func onFiles(n, stripes int, op cfs.Op) func(*workbench) []cfs.Op {
	return func(w *workbench) []cfs.Op { return onEach(w.files(n, stripes), op) }
}

// randomWrites returns a commit of scattered small writes, which a client packs into a few stripes.
// The file has the given number of extents, each a stripe of its own. Each write hits another one.
func randomWrites(extents int, extentBytes uint64) func(*workbench) []cfs.Op {
	const perStripe = 256
	return func(w *workbench) []cfs.Op {
		ino := w.files(1, 0)[0]
		for first := 0; first < extents; first += cfs.MaxCommandExtents {
			w.do(w.writeOp(ino, first, cfs.MaxCommandExtents, extentBytes))
		}
		op := w.writeOp(ino, 0, cfs.MaxCommandExtents/perStripe, perStripe*benchStripe)
		packs, stride := op.Extents, max(extentBytes, 2*benchStripe)
		op.Extents = nil
		for i := range uint64(cfs.MaxCommandExtents) {
			pack := &packs[i%uint64(len(packs))]
			at := pack.Off + i/uint64(len(packs))*benchStripe
			x := pack.Slice(at, at+benchStripe)
			x.Off = i*stride + benchStripe
			op.Extents = append(op.Extents, x)
		}
		return []cfs.Op{op}
	}
}

// onTree applies operations to a directory that exceeds every batch. The last one is measured.
func onTree(ops ...cfs.Op) func(*workbench) []cfs.Op {
	return func(w *workbench) []cfs.Op {
		w.files(5000, 0)
		return lastOf(w, opsOf(len(ops), func(i int) cfs.Op { return onEach([]cfs.Ino{w.dir}, ops[i])[0] }))
	}
}

// lastOf completes all operations but the last, and returns that.
func lastOf(w *workbench, ops []cfs.Op) []cfs.Op {
	w.do(ops[:len(ops)-1]...)
	w.reapAll()
	return ops[len(ops)-1:]
}

// orphans returns unlinked files that the session holds.
func orphans(w *workbench, n int) []cfs.Ino {
	inos := w.files(n, 16)
	w.do(w.onNames(n, cfs.Op{Kind: cfs.OpUnlink, Hold: true})...)
	return inos
}

// removeAfter creates files, applies op, and removes the files. It returns the index of op.
func removeAfter(w *workbench, op cfs.Op) uint64 {
	const files = 1500
	w.files(files, 3)
	w.do(op)
	index := w.index
	w.do(w.onNames(files, cfs.Op{Kind: cfs.OpUnlink})...)
	w.reapAll()
	return index
}

// fillFeed frees stripes, and returns the last position of the delete feed.
func fillFeed(w *workbench) uint64 {
	removeAfter(w, cfs.Op{Kind: cfs.OpReap})
	return readBench(w, func(r fsm.Reader) (uint64, error) {
		_, newest, err := fsm.ReadCheckpoint(r)
		return newest, err
	})
}

// foreignFile merges a new file of the other site.
func foreignFile(w *workbench, i int) cfs.Op {
	const stripes = cfs.MaxCommandExtents / fsm.MaxOps
	op, v := w.writeOp(cfs.MakeIno(1, 0, uint64(i+7)), 0, stripes, benchStripe), foreignVersion
	op.Kind, op.NewDir, op.NewName = cfs.OpMerge, w.dir, fmt.Sprint(i)
	op.Value = repl.Encode(&repl.Step{Inode: repl.Inode{
		Ino: op.Ino, Birth: &repl.Birth{Type: cfs.ModeRegular}, Links: []repl.Link{{Place: repl.Place{Dir: w.dir, Name: op.NewName}, Version: v}},
		Content: &repl.Content{Version: v, Whole: true, Size: stripes * benchStripe}, Permissions: &repl.Permissions{Version: v}, Times: &repl.Times{Version: v},
	}})
	return op
}

// measureLargest applies a command and the background work that it leaves. With features, the
// cluster also has a journal, user quotas, a second site, and a snapshot of all that is changed.
func measureLargest(tb testing.TB, prepare func(*workbench) []cfs.Op, features bool) (*workbench, cfs.OpKind) {
	w := newWorkbench(tb, cfs.MaxLevel)
	if features {
		w.pair()
		w.do(cfs.Op{Kind: cfs.OpSetConsumer, Name: "journal"}, userQuotaOp)
	}
	ops := prepare(w)
	if features && w.clusterMap().Level >= cfs.LevelVolumes {
		w.do(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "all"})
	}
	ops[0].MapVersion = w.clusterMap().Version
	runtime.GC()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	w.mostRows, w.longest = 0, 0
	w.do(ops...)
	w.reapAll()
	return w, ops[0].Kind
}

// Bounds on the rows of one step. A row takes about a microsecond.
const (
	maxStepRows = 22 << 10
	// With all features, each change also writes to the journal, the outbox and a snapshot.
	maxFeatureStepRows = 38 << 10
)

// longerSteps are the commands that exceed those bounds, because they must be atomic. Raft's
// heartbeats go on during them.
var longerSteps = map[string]int{
	"write/over fragments":    112 << 10, // A crash must not leave half of a commit.
	"write/random overwrites": 30 << 10,
	"write/random splits":     64 << 10, // With a snapshot, which keeps each extent that is split.
}

func TestLargestCommandsAreBounded(t *testing.T) {
	testkit.Slow(t)
	checkLargestCommands(t, false, maxStepRows)
}

func TestLargestCommandsAreBoundedWithAllFeatures(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	checkLargestCommands(t, true, maxFeatureStepRows)
}

func checkLargestCommands(t *testing.T, features bool, limit int) {
	testkit.Bulk(t) // The race build also checks invariants, whose reads would count as rows.
	for name, prepare := range allLargestCommands() {
		t.Run(name, func(t *testing.T) {
			w, kind := measureLargest(t, prepare, features)
			if want, _, _ := strings.Cut(name, "/"); kind.String() != want {
				t.Fatalf("the command is %v", kind)
			}
			if limit := max(limit, longerSteps[name]); w.mostRows > limit {
				t.Errorf("a step takes %d rows, want at most %d", w.mostRows, limit)
			}
		})
	}
}

func TestEveryOperationHasALargestCommand(t *testing.T) {
	all := allLargestCommands()
	for kind := cfs.OpCreate; kind.Valid(); kind++ {
		if all[kind.String()] == nil {
			t.Errorf("largestCommands lacks %v", kind)
		}
	}
}

func allLargestCommands() map[string]func(*workbench) []cfs.Op {
	all := maps.Clone(largestCommands)
	maps.Copy(all, largestAdminCommands)
	return all
}

// BenchmarkLargestCommand reports the longest step of each command, including what it leaves to
// cfs.OpReap.
func BenchmarkLargestCommand(b *testing.B) {
	all := allLargestCommands()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		for _, features := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/features=%t", name, features), func(b *testing.B) {
				var total time.Duration
				var rows int
				for b.Loop() {
					w, _ := measureLargest(b, all[name], features)
					total, rows = total+w.longest, w.mostRows
				}
				b.ReportMetric(float64(total)/float64(b.N), "ns/op")
				b.ReportMetric(float64(rows), "rows/op")
			})
		}
	}
}

func TestTruncationDoesNotWaitForRemovals(t *testing.T) {
	w := newWorkbench(t, cfs.LevelContainment)
	truncated := w.files(3, 2*fsm.MaxReplaced)[2]
	w.do(w.onNames(2, cfs.Op{Kind: cfs.OpUnlink})...)
	w.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: truncated, Mask: cfs.SetSize, Attr: cfs.Attr{Size: benchStripe}})
	freed := func(r fsm.Reader) (bool, error) {
		attr, err := fsm.Inode(r, truncated)
		return attr.Blocks*512 <= benchStripe, err
	}
	const want = 2 * fsm.MaxReplaced / 256 // commands for its own extents
	reaps := 0
	for ; reaps <= want && !readBench(w, freed); reaps++ {
		w.do(cfs.Op{Kind: cfs.OpReap})
	}
	if reaps != want {
		t.Errorf("freeing the blocks took %d commands or more, want %d", reaps, want)
	}
}
