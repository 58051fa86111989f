package ceiling

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const nodeArgument = "ceiling-node"

func TestMain(m *testing.M) {
	if len(os.Args) != 2 || os.Args[1] != nodeArgument {
		os.Exit(m.Run())
	}
	if err := Serve(context.Background(), os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func testConfig(dir string, useTLS bool) Config {
	return Config{Command: []string{os.Args[0], nodeArgument}, Dir: dir, DataBytes: 8 << 20, TLS: useTLS}
}

func start(t *testing.T, useTLS bool) *Cluster {
	t.Helper()
	dir := t.TempDir()
	c, err := Start(t.Context(), testConfig(dir, useTLS))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("device files are still linked: %v, %v", left, err)
	}
	return c
}

func TestWorkloadsCountFileBytes(t *testing.T) {
	for _, useTLS := range []bool{false, true} {
		c, ctx := start(t, useTLS), t.Context()
		check := func(name string, want int64) func(Result, error) {
			return func(got Result, err error) {
				if err != nil || got.Bytes != want || got.Elapsed <= 0 {
					t.Errorf("%s, TLS %t: got %+v, %v; want %d bytes", name, useTLS, got, err, want)
				}
			}
		}
		check("write", 8<<20)(c.Write(ctx))
		check("read", 12<<20)(c.Read(ctx))
		check("random read", 16*BlockBytes)(c.RandomRead(ctx, 16, 0))
		check("single read", BlockBytes)(c.RandomRead(ctx, 1, 0))
		check("deep read", 200*BlockBytes)(c.RandomRead(ctx, 200, 0))
		check("commit", BlockBytes)(c.Commit(ctx, 0))
	}
}

func TestCommitReachesAMajority(t *testing.T) {
	c := start(t, false)
	const commits = 20
	want := bytes.Repeat([]byte{commits}, BlockBytes)
	_, err := c.run(t.Context(), c.addrs[nodeCount-1:], 1, func(w *worker) (err error) {
		for i := byte(1); i <= commits && err == nil; i++ {
			copy(w.buf.payload(BlockBytes), bytes.Repeat([]byte{i}, BlockBytes))
			err = w.call(request{opCommit, 1, BlockBytes, BlockBytes})
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	var has [nodeCount]bool
	_, err = c.run(t.Context(), c.addrs, nodeCount, func(w *worker) error {
		err := w.call(request{opRead, 1, BlockBytes, BlockBytes})
		has[w.index] = bytes.Equal(w.buf.payload(BlockBytes), want)
		return err
	})
	if err != nil || !has[2] || !has[0] && !has[1] {
		t.Errorf("nodes with the last commit: %v, %v; want the leader and a follower", has, err)
	}
}

func TestBatchReturnsItsBlocksInOrder(t *testing.T) {
	c := start(t, false)
	_, err := c.run(t.Context(), c.addrs, 1, func(w *worker) error {
		var batch []request
		var want []byte
		for i := range byte(maxBatchReads) {
			r := request{opWrite, i % devicesPerNode, BlockBytes, int64(maxBatchReads-i) * BlockBytes}
			block := bytes.Repeat([]byte{i}, BlockBytes)
			copy(w.buf.payload(BlockBytes), block)
			if err := w.call(r); err != nil {
				return err
			}
			r.op = opRead
			batch, want = append(batch, r), append(want, block...)
		}
		err := w.readBatch(batch)
		if !bytes.Equal(w.buf.payload(uint32(len(want))), want) {
			t.Error("the reply differs from the blocks written")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestCancellationEndsAWorkload(t *testing.T) {
	c := start(t, false)
	ctx, cancel := context.WithCancel(t.Context())
	work := c.randomBlocks(opRead, time.Hour)
	_, err := c.run(ctx, c.addrs, 2, func(w *worker) error {
		cancel()
		return work(w)
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}

func TestStartReportsTheNodesError(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "missing")
	if _, err := Start(t.Context(), testConfig(dir, false)); err == nil || !strings.Contains(err.Error(), dir) {
		t.Errorf("got %v, want an error that names %s", err, dir)
	}
}

func FuzzDecodeRequest(f *testing.F) {
	const deviceBytes = 2 << 20
	for _, r := range []request{{opCommit, 1, BlockBytes, 0}, {opRead, 0, shardBytes, deviceBytes}, {opWrite, 2, 1 << 31, -1}} {
		seed := make([]byte, headerBytes)
		r.encode(seed)
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		header := make([]byte, headerBytes)
		copy(header, data)
		r, err := decodeRequest(header, deviceBytes)
		if err == nil && (r.device >= devicesPerNode || r.length > shardBytes || uint64(r.offset)+uint64(r.length) > deviceBytes) {
			t.Errorf("accepted %+v", r)
		}
	})
}
