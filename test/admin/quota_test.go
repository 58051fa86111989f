package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// quotaWriteBytes is the size of the writes that fill a volume.
const quotaWriteBytes = 256 << 10

// usage returns the usage that "cfs admin volume list" shows.
func (v *volumeTest) usage() (bytes, inodes int) {
	v.Helper()
	var doc struct {
		Volumes []struct {
			Bytes  int `json:"used_bytes"`
			Inodes int `json:"used_inodes"`
		}
	}
	must(v.T, json.Unmarshal([]byte(v.admin("volume", "list", v.path, "--json")), &doc))
	return doc.Volumes[0].Bytes, doc.Volumes[0].Inodes
}

// fillToQuota writes a file until a write fails with want, and returns the accepted bytes. They
// must all reach the cluster.
func fillToQuota(t *testing.T, path string, want unix.Errno) (written int) {
	f, err := os.Create(path)
	if err != nil {
		posixcheck.WantErrno(t, "create "+path, err, want)
		return 0
	}
	for data := posixcheck.Content(3, quotaWriteBytes); err == nil && written < 512<<20; {
		var n int
		n, err = f.Write(data)
		written += n
	}
	posixcheck.WantErrno(t, "write "+path, err, want)
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		t.Errorf("after the refused write: %v", err)
	}
	return written
}

func (v *volumeTest) byteQuota() {
	const existing, quota = 1 << 20, 8 << 20
	t := v.T
	must(t, os.WriteFile(v.b+"/existing", posixcheck.Content(1, existing), 0o644))
	v.admin("volume", "create", v.path, "--quota-bytes", "8MiB")
	var st unix.Statfs_t
	if must(t, unix.Statfs(v.a, &st)); st.Blocks*uint64(st.Bsize) != quota || st.Bavail*uint64(st.Bsize) != quota-existing {
		t.Errorf("statfs = %+v", st)
	}
	written := fillToQuota(t, v.a+"/f", unix.EDQUOT)
	if used, _ := v.usage(); used != existing+written || used > quota+quotaWriteBytes || used < quota-quotaWriteBytes {
		t.Errorf("%d bytes are used after %d were accepted, with a quota of %d", used, existing+written, quota)
	}
	f := posixcheck.Open(t, v.b+"/existing", unix.O_RDWR, 0)
	posixcheck.WantErrno(t, "fallocate", unix.Fallocate(int(f.Fd()), 0, existing, quota), unix.EDQUOT)
	posixcheck.WantErrno(t, "rename", unix.Rename(v.a+"/f", v.a+"/../f"), unix.EXDEV)
	posixcheck.WantErrno(t, "link", unix.Link(v.a+"/f", v.a+"/../f"), unix.EXDEV)
	must(t, errors.Join(f.Close(), os.Remove(v.a+"/f")))
	testkit.Eventually(t, "a deletion makes room", func() bool { return posixcheck.WriteFile(v.b+"/g", posixcheck.Content(2, existing)) == nil })
	v.admin("volume", "remove", v.path)
	must(t, errors.Join(posixcheck.WriteFile(v.a+"/f", posixcheck.Content(2, quota)), os.Rename(v.a+"/f", v.a+"/../moved")))
}

func (v *volumeTest) inodeQuota() {
	t := v.T
	v.admin("volume", "create", v.path, "--quota-inodes", "50")
	var err error
	created := 0
	for ; created < 1000; created++ {
		if err = os.WriteFile(fmt.Sprint(v.a, "/", created), []byte("x"), 0o644); err != nil {
			break
		}
	}
	posixcheck.WantErrno(t, "create", err, unix.EDQUOT)
	posixcheck.WantErrno(t, "mkdir on another mount", unix.Mkdir(v.b+"/d", 0o755), unix.EDQUOT)
	must(t, harness.SyncPath(v.a))
	var st unix.Statfs_t
	must(t, unix.Statfs(v.b, &st))
	if _, inodes := v.usage(); created != 49 || inodes != 50 || st.Files != 50 || st.Ffree != 0 {
		t.Errorf("created %d files, the volume has %d inodes, statfs = %+v", created, inodes, st)
	}
}

// A further client overshoots by at most the room that it has seen.
func (v *volumeTest) quotaWithTwoClients() {
	const quota = 16 << 20
	v.admin("volume", "create", v.path, "--quota-bytes", fmt.Sprint(quota))
	var written [2]int
	var wg sync.WaitGroup
	for i, dir := range []string{v.a, v.b} {
		wg.Go(func() { written[i] = fillToQuota(v.T, fmt.Sprint(dir, "/", i), unix.EDQUOT) })
	}
	wg.Wait()
	used, _ := v.usage()
	if v.Logf("%d bytes are used with a quota of %d", used, quota); used != written[0]+written[1] || used > 2*(quota+quotaWriteBytes) {
		v.Errorf("the clients wrote %v", written)
	}
}

func (v *volumeTest) passthrough() {
	t, data := v.T, posixcheck.Content(4, 1<<20)
	m := harness.PassthroughMount(t, v.c, "passing")
	dir := m.Point + v.path
	must(t, os.WriteFile(dir+"/closed", data, 0o644))
	must(t, os.WriteFile(dir+"/mapped", data, 0o644))
	f := posixcheck.Open(t, dir+"/mapped", unix.O_RDWR|unix.O_TRUNC, 0)
	must(t, f.Truncate(int64(len(data))))
	mapped, err := unix.Mmap(int(f.Fd()), 0, len(data), unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, errors.Join(err, f.Close()))
	copy(mapped, data)
	must(t, unix.Munmap(mapped))
	v.admin("snapshot", "create", v.path, "s")
	harness.WantOnlyPassthrough(t, m)
	must(t, os.WriteFile(dir+"/closed", posixcheck.Content(5, 1<<20), 0o644))
	for range 2 { // The second read is from the cache directory.
		posixcheck.SameBytes(t, "a file that the kernel wrote", dir+"/.snapshots/s/closed", data)
		posixcheck.SameBytes(t, "stores after the close", dir+"/.snapshots/s/mapped", data)
		posixcheck.SameBytes(t, "the live file", dir+"/closed", posixcheck.Content(5, 1<<20))
	}
	v.admin("volume", "create", v.path+"/limited", "--quota-bytes", "2MiB")
	if written := fillToQuota(t, dir+"/limited/f", unix.EDQUOT); written > 2<<20+quotaWriteBytes {
		t.Errorf("%d bytes were accepted", written)
	}
}
