package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func random(seed byte, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func testKey(seed byte) *Key { return fromFile(must(masterkey.Parse(random(seed, 32)))) }

func seal(key *Key, plain []byte) []byte {
	var out bytes.Buffer
	w := must(NewWriter(&out, Header{ID: 7}, key))
	must(w.Write(plain))
	must(0, w.Close())
	return out.Bytes()
}

func unseal(key *Key, file []byte) (plain []byte, err error) {
	in := bytes.NewReader(file)
	_, header, err := readHeader(in)
	if err != nil {
		return nil, err
	}
	err = parse(in, header, key, func(chunk []byte) error {
		plain = append(plain, chunk...)
		return nil
	})
	return plain, err
}

// resum gives a changed file correct checksums, as a forger would.
func resum(file []byte) []byte {
	body := slices.Clone(file[:len(file)-sha256.Size])
	binary.LittleEndian.PutUint32(body[headerBytes-4:], checksum(body[:headerBytes-4]))
	sum := sha256.Sum256(body)
	return append(body, sum[:]...)
}

func TestRoundTrip(t *testing.T) {
	key := testKey(1)
	for _, size := range []int{0, 100, chunkBytes - 1, chunkBytes, 2*chunkBytes + 1} {
		plain := random(2, size)
		file := seal(key, plain)
		if got, err := unseal(key, file); err != nil || !bytes.Equal(got, plain) {
			t.Errorf("%d bytes: got %d, %v", size, len(got), err)
		}
		if size > 0 && (bytes.Contains(file, plain[:32]) || bytes.Contains(seal(key, plain), file[headerBytes+4:][:32])) {
			t.Errorf("%d bytes: the file has plain text, or its key stream was used again", size)
		}
	}
}

// testdata/version1 was written by the first release of the format.
func TestReadsVersion1(t *testing.T) {
	f := must(Open("testdata/version1"))
	defer f.Close()
	plain, err := unseal(testKey(1), must(os.ReadFile("testdata/version1")))
	if err != nil || string(plain) != "rows" || f.ID != 7 || f.Fingerprint != testKey(1).fingerprint {
		t.Errorf("got %q, %v, header %+v", plain, err, f.Header)
	}
}

func TestEveryFlipAndCutIsDetected(t *testing.T) {
	file := seal(testKey(1), random(2, 100))
	for _, key := range []*Key{testKey(1), nil} {
		for bit := range 8 * len(file) {
			changed := slices.Clone(file)
			changed[bit/8] ^= 1 << (bit % 8)
			if _, err := unseal(key, changed); err == nil {
				t.Fatalf("accepted a flip in byte %d", bit/8)
			}
		}
		for size := 1; size < len(file); size++ {
			if _, err := unseal(key, file[:size]); err == nil || !strings.Contains(err.Error(), "truncated") {
				t.Fatalf("cut at %d: %v", size, err)
			}
		}
		if _, err := unseal(key, append(file, 0)); !errors.Is(err, cfs.Corrupt) {
			t.Errorf("with an appended byte: %v", err)
		}
	}
}

func TestForgeryIsDetected(t *testing.T) {
	key, plain := testKey(1), random(2, 2*chunkBytes+10)
	file, other := seal(key, plain), seal(key, plain)
	const stored = 4 + chunkBytes + tagBytes
	chunk := func(file []byte, i int) []byte { return file[headerBytes+i*stored:][:stored] }
	head, tail := file[:headerBytes], file[headerBytes+2*stored:]
	renamed := slices.Clone(file)
	renamed[10] = 'x'
	for name, forged := range map[string][]byte{
		"reordered":    slices.Concat(head, chunk(file, 1), chunk(file, 0), tail),
		"repeated":     slices.Concat(head, chunk(file, 0), chunk(file, 0), tail),
		"shortened":    slices.Concat(head, chunk(file, 0), tail),
		"spliced":      slices.Concat(head, chunk(file, 0), chunk(other, 1), tail),
		"other header": renamed,
	} {
		if _, err := unseal(key, resum(forged)); err == nil || !strings.Contains(err.Error(), "fails authentication") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMemoryDoesNotGrowWithTheFile(t *testing.T) {
	key, row := testKey(1), random(2, 1000)
	allocated := func(rows int) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		in, out := io.Pipe()
		go func() {
			w := must(NewWriter(out, Header{}, key))
			for range rows {
				must(w.Write(row))
			}
			out.CloseWithError(w.Close())
		}()
		_, header, err := readHeader(in)
		must(0, err)
		must(0, parse(in, header, key, func([]byte) error { return nil }))
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if small, large := allocated(2_000), allocated(64_000); large > small+chunkBytes {
		t.Errorf("allocated %d bytes for 2 MB, and %d for 64 MB", small, large)
	}
}

// fakeLeader serves one file, and fails the action failAt.
type fakeLeader struct {
	failAt  wirepb.Backup_Action
	damage  bool
	actions []wirepb.Backup_Action
}

func (l *fakeLeader) call(_ context.Context, req *wirepb.Backup, reply *wirepb.BackupReply) error {
	if l.actions = append(l.actions, req.Action); req.Action == l.failAt {
		return cfs.Errorf("", cfs.IO, "injected")
	}
	if reply.Id, reply.Done = 7, true; req.Action == wirepb.Backup_READ && req.Piece == 0 {
		reply.Data, reply.Done = seal(must(DecodeKey(req.Key)), []byte("rows")), false
		if l.damage {
			reply.Data[headerBytes+5] ^= 1
		}
	}
	return nil
}

func TestFailedTakeLeavesNothing(t *testing.T) {
	for _, leader := range []*fakeLeader{{failAt: wirepb.Backup_READ}, {failAt: wirepb.Backup_COMPLETE}, {damage: true}} {
		dir := t.TempDir()
		_, err := Take(t.Context(), leader.call, Request{Path: filepath.Join(dir, "b")})
		files, last := must(os.ReadDir(dir)), leader.actions[len(leader.actions)-1]
		if err == nil || len(files) > 0 || last != wirepb.Backup_ABORT {
			t.Errorf("%+v: error %v, files %v", leader, err, files)
		}
	}
}

func TestTakeRemovesAbandonedFiles(t *testing.T) {
	dir, old := t.TempDir(), time.Now().Add(-time.Hour)
	killed, running, recent := must(createTemp(dir)), must(createTemp(dir)), must(createTemp(dir))
	defer running.Close()
	other := must(os.Create(filepath.Join(dir, "other.partial")))
	must(0, errors.Join(killed.Close(), recent.Close(), other.Close(), os.Chtimes(recent.Name(), old, time.Now().Add(time.Hour))))
	for _, f := range []hostfs.File{killed, running, other} {
		must(0, os.Chtimes(f.Name(), old, old))
	}
	must(Take(t.Context(), (&fakeLeader{}).call, Request{Path: filepath.Join(dir, "b")}))
	for f, want := range map[hostfs.File]bool{killed: false, running: true, recent: true, other: true} {
		if _, err := os.Stat(f.Name()); (err == nil) != want {
			t.Errorf("%s: got %v, want it to exist: %t", f.Name(), err, want)
		}
	}
}

func TestTakeReportsThatItWaits(t *testing.T) {
	leader, waited := &fakeLeader{}, false
	call := func(ctx context.Context, req *wirepb.Backup, reply *wirepb.BackupReply) error {
		if !waited {
			return cfs.Errorf("", cfs.Busy, "another backup is in progress")
		}
		return leader.call(ctx, req, reply)
	}
	if _, err := Take(t.Context(), call, Request{Path: filepath.Join(t.TempDir(), "b"), Waiting: func() { waited = true }}); err != nil {
		t.Error(err)
	}
}

func TestDefaultKeyFile(t *testing.T) {
	path, leader := filepath.Join(t.TempDir(), "b"), &fakeLeader{}
	first := must(Take(t.Context(), leader.call, Request{Path: path}))
	if mode := must(os.Stat(first.KeyFile)).Mode(); mode != 0o600 {
		t.Errorf("the key file has mode %v", mode)
	}
	if _, err := Take(t.Context(), leader.call, Request{Path: path}); !errors.Is(err, cfs.Exists) {
		t.Errorf("over an existing file: %v", err)
	}
	must(0, os.Rename(path, path+".old"))
	must(Take(t.Context(), leader.call, Request{Path: path}))

	// The second backup has not replaced the key of the first.
	old := must(Open(path + ".old"))
	defer old.Close()
	if _, err := old.FindKey(t.Context(), nil, ""); !errors.Is(err, ErrNoKey) {
		t.Errorf("without a key file: %v", err)
	}
	if err := old.Verify(t.Context(), must(old.FindKey(t.Context(), nil, first.KeyFile))); err != nil {
		t.Error(err)
	}
}

func FuzzParse(f *testing.F) {
	key, valid := testKey(1), must(os.ReadFile("testdata/version1"))
	f.Add(valid, false)
	f.Add(valid, true)
	f.Add([]byte(magic), false)
	f.Fuzz(func(t *testing.T, file []byte, forge bool) {
		if forge && len(file) >= headerBytes+sha256.Size {
			file = resum(file)
		}
		_, unkeyed := unseal(nil, file)
		plain, err := unseal(key, file)
		if err == nil && (unkeyed != nil || !bytes.Equal(file, valid)) {
			t.Errorf("accepted %q with contents %q", file, plain)
		}
		if kind := cfs.KindOf(err); err != nil && kind != cfs.Corrupt && kind != cfs.Invalid && kind != cfs.Unsupported {
			t.Errorf("error of kind %v: %v", kind, err)
		}
	})
}
