package query

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/querytest"
	"github.com/claudefs/claudefs/mgmt/internal/index"
)

var (
	benchFiles  = flag.Int("query.files", 1_000_000, "inodes in the benchmark's index")
	benchDeltas = flag.Int("query.deltas", 25, "rows in the benchmark's deltas, in percent of the base")
	benchDir    = flag.String("query.dir", "", "keep the benchmark's index in this directory, and use it again")
)

const (
	benchUsers      = 100
	benchFirstUID   = 1000
	benchDeltaFiles = 30
	inodesPerDir    = 16
)

// syntheticRow returns the row of an inode. Every 16th inode is a directory, and each user has a
// home directory with a random tree below it. Every second home is private.
func syntheticRow(ino, seq uint64) index.Row {
	rng := rand.New(rand.NewPCG(ino, 0))
	dir := (ino - 1) / inodesPerDir // the number of the last directory up to ino; 0 is the root
	user := dir % benchUsers
	r := index.Row{Ino: ino, Seq: seq, Nlink: 1, UID: uint32(benchFirstUID + user), GID: uint32(benchFirstUID + user%10)}
	if (ino-1)%inodesPerDir == 0 {
		r.Type, r.Mode, r.Nlink, r.Name = "dir", 0o755, 2, fmt.Sprintf("dir-%x", rng.Uint32())
		switch {
		case dir == 0:
			r.Name = ""
		case dir <= benchUsers:
			r.Dir, r.Name, r.Mode = 1, fmt.Sprint("user", user), []uint32{0o755, 0o700}[user%2]
		default:
			r.Dir = (dir-benchUsers*(1+rng.Uint64N((dir-1)/benchUsers)))*inodesPerDir + 1
		}
	} else {
		extensions := []string{"c", "h", "o", "txt", "parquet", "jpg", "json"}
		r.Type, r.Mode, r.Dir = "file", 0o644, dir*inodesPerDir+1
		r.Name = fmt.Sprintf("file-%x.%s", rng.Uint32(), extensions[rng.IntN(len(extensions))])
		r.Size = rng.Uint64N(1<<rng.UintN(30)) + seq
		r.Allocated = (r.Size + 511) &^ 511
	}
	const year = int64(365 * 24 * time.Hour)
	r.NameBytes, r.Btime = []byte(r.Name), 50*year+rng.Int64N(5*year)
	r.Mtime = r.Btime + rng.Int64N(int64(time.Second))
	r.Ctime, r.Atime = r.Mtime, r.Mtime+rng.Int64N(year)
	return r
}

// syntheticIndex writes a base, and deltas that change random inodes and delete some files.
func syntheticIndex(b *testing.B) *index.Snapshot {
	dir := cmp.Or(*benchDir, b.TempDir())
	var names []string
	for seq := uint64(0); seq == 0 || seq <= benchDeltaFiles && *benchDeltas > 0; seq++ {
		name := filepath.Join(dir, fmt.Sprintf("%d-%d-%d.parquet", *benchFiles, *benchDeltas, seq))
		names = append(names, name)
		if _, err := os.Stat(name); err == nil {
			continue
		}
		rng := rand.New(rand.NewPCG(seq, 1))
		err := index.WriteFile(name, func(yield func(index.Row, error) bool) {
			for ino := uint64(1); ino <= uint64(*benchFiles); ino++ {
				if seq > 0 && rng.IntN(100*benchDeltaFiles) >= *benchDeltas {
					continue
				}
				r := syntheticRow(ino, seq)
				if seq > 0 && r.Type == "file" && rng.IntN(20) == 0 {
					r = index.Row{Ino: ino, Seq: seq, Deleted: true}
				}
				if !yield(r, nil) {
					return
				}
			}
		})
		if err != nil {
			b.Fatal(err)
		}
	}
	return &index.Snapshot{Base: names[0], Deltas: names[1:], Volumes: []uint64{1, 1 + inodesPerDir}}
}

func childCPU(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkQuery measures reports and queries, including the start of cfs-query. The user can see
// half of the index.
func BenchmarkQuery(b *testing.B) {
	snap, engine := syntheticIndex(b), New(Config{Program: querytest.Program(b), Timeout: time.Hour})
	queries := [][2]string{
		{"count", "SELECT count(*), sum(size) FROM files"},
		{"by-extension", "SELECT extension, count(*), sum(size) FROM files GROUP BY ALL"},
		{"by-age", "SELECT year(mtime), sum(size) FROM files WHERE atime < now() - INTERVAL 1 YEAR GROUP BY ALL"},
		{"by-volume", "SELECT volume, sum(size) FROM files GROUP BY ALL"},
		{"by-path", "SELECT count(*), sum(size) FROM files WHERE path LIKE '/user2/%'"},
	}
	for _, name := range reportNames {
		queries = append(queries, [2]string{name})
	}
	for _, caller := range []cfs.Cred{{}, {UID: benchFirstUID, GID: benchFirstUID}} {
		for _, q := range queries {
			b.Run(fmt.Sprintf("uid=%d/%s", caller.UID, q[0]), func(b *testing.B) {
				before := childCPU(b)
				for b.Loop() {
					var result *Result
					var err error
					if q[1] == "" {
						result, err = engine.Report(b.Context(), snap, caller, Report{Name: q[0]})
					} else {
						result, err = engine.SQL(b.Context(), snap, caller, q[1], 0)
					}
					if err != nil || len(result.Rows) == 0 {
						b.Fatalf("got %v, %v; want rows", result, err)
					}
				}
				b.ReportMetric((childCPU(b)-before).Seconds()/float64(b.N), "cpu-s/op")
			})
		}
	}
}
