package node

import (
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/testkit"
)

const (
	benchFileBytes    = 256 << 20
	benchRequestBytes = 1 << 20
)

// BenchmarkEncryption writes and reads a file sequentially on two clusters of 3x2 devices in turn,
// one of them encrypted. It reports the median rates, and their ratio.
func BenchmarkEncryption(b *testing.B) {
	for _, tls := range []bool{true, false} {
		b.Run(fmt.Sprint("tls=", tls), func(b *testing.B) {
			clusters := [][]*Node{benchCluster(b, tls, nil), benchCluster(b, tls, masterkey.NewRing(randomKey(b)))}
			var writes, reads [2][]float64
			for turn := 0; b.Loop(); turn++ {
				for i := range clusters {
					i = (i + turn) % 2
					w, r := sequentialRates(b, clusters[i])
					writes[i], reads[i] = append(writes[i], w), append(reads[i], r)
				}
			}
			median := func(v []float64) float64 { return slices.Sorted(slices.Values(v))[len(v)/2] }
			for name, rates := range map[string][2][]float64{"write": writes, "read": reads} {
				b.ReportMetric(median(rates[0]), name+"-plain-MiB/s")
				b.ReportMetric(median(rates[1]), name+"-encrypted-MiB/s")
				b.ReportMetric(median(rates[1])/median(rates[0]), name+"-ratio")
			}
		})
	}
}

func benchCluster(b *testing.B, tls bool, keys *masterkey.Ring) []*Node {
	addrs, nodes := startNodes(b, b.TempDir(), 3, func(cfg *Config) {
		cfg.TLS, cfg.MasterKeys, cfg.SegmentBytes = tls, keys, 0
		if tls {
			cfg.BootstrapToken = testSecret
		}
		for _, path := range cfg.Devices {
			makeDevice(b, path, 4*benchFileBytes)
		}
	})
	testkit.Eventually(b, "the cluster writes 4+2", func() bool {
		m := nodes[0].raft.Map()
		wide := func(g cfs.PG) bool { return g.Writable && g.Geometry == cfs.Geo4p2 }
		return len(m.Nodes) == len(addrs) && (m.CA != "" || m.TLSOff) && slices.ContainsFunc(m.Groups, wide)
	})
	return nodes
}

// sequentialRates returns the rates in MiB/s. The file is read by a new client, and then deleted.
func sequentialRates(b *testing.B, nodes []*Node) (write, read float64) {
	ctx, buf := b.Context(), make([]byte, benchRequestBytes)
	rand.Read(buf)
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	pass := func(flags int) float64 {
		c, err := client.New(ctx, nodes[0].ClientConfig())
		must(err)
		defer closeClient(b, c)
		a, err := c.Create(ctx, cfs.Cred{}, cfs.RootIno, "file", cfs.ModeRegular|0o600, 0, "", false)
		must(err)
		f, err := c.Open(ctx, a.Ino, flags)
		must(err)
		transfer, start := f.Write, time.Now()
		if flags == os.O_RDONLY {
			transfer = f.Read
			defer func() { must(c.Unlink(ctx, cfs.Cred{}, cfs.RootIno, "file")) }()
		}
		for off := uint64(0); off < benchFileBytes; off += benchRequestBytes {
			n, err := transfer(ctx, buf, off)
			if must(err); n != len(buf) {
				b.Fatalf("transferred %d bytes at offset %d", n, off)
			}
		}
		must(f.Sync(ctx))
		took := time.Since(start)
		must(f.Close(ctx))
		return benchFileBytes >> 20 / took.Seconds()
	}
	write, read = pass(os.O_WRONLY), pass(os.O_RDONLY)
	testkit.Eventually(b, "the file's shards are deleted", func() bool { return records(nodes) == 0 })
	return write, read
}
