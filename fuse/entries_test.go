package fuse

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
	"github.com/claudefs/claudefs/internal/testkit"
)

// TestEntryRecallTimes checks how long a recall waits, for each way that the kernel can respond.
func TestEntryRecallTimes(t *testing.T) {
	const timeout, replyDelay = kernelcache.MaxEntryLife, kernelcache.MaxReplyDelay
	if timeout >= client.ForgetTimeout {
		t.Fatalf("an entry lasts %v, but a recall waits only %v", timeout, client.ForgetTimeout)
	}
	succeed := func(entryKey) error { return nil }
	k := entryKey{cfs.RootIno, "name"}
	for name, c := range map[string]struct {
		notify              func(entryKey) error
		unlocked, confirmed bool
		age                 time.Duration
		want                time.Duration
	}{
		"notified":                  {notify: succeed},
		"reply still in flight":     {notify: succeed, unlocked: true, age: 10 * time.Millisecond, want: replyDelay - 10*time.Millisecond},
		"reply confirmed":           {notify: succeed, unlocked: true, confirmed: true},
		"reply stored":              {notify: succeed, unlocked: true, age: replyDelay},
		"no EXPIRE_ONLY":            {age: 100 * time.Millisecond, want: timeout - 100*time.Millisecond},
		"no EXPIRE_ONLY, confirmed": {confirmed: true, want: timeout - replyDelay},
		"already expired":           {age: timeout},
		"ENOENT":                    {notify: func(entryKey) error { return unix.ENOENT }, want: timeout},
		"directory locked":          {notify: func(entryKey) error { time.Sleep(time.Second); return nil }, want: timeout},
	} {
		for how, forget := range map[string]func(*caches){
			"entry":     func(c *caches) { c.ForgetEntry(k.dir, k.name) },
			"directory": func(c *caches) { c.ForgetNames(k.dir) },
			"all":       (*caches).invalidateMetadata,
		} {
			testkit.Bubble(t, func(t *testing.T) {
				fs := newFileSystem(backend{}, nil, nil)
				if c.notify != nil {
					fs.caches.entries.notify.Store(&c.notify)
				}
				grant := func() bool {
					r := &request{fs: fs, op: opLookup}
					defer r.reply().Send(fs.caches.now())
					if c.confirmed {
						defer r.reply().Confirm(fs.caches.now())
					}
					return fs.caches.entries.grant(r, k, c.unlocked)
				}
				time.Sleep(timeout) // The grant below outlives a sweep.
				grant()
				time.Sleep(c.age)
				start := time.Now()
				forget(fs.caches)
				if waited := time.Since(start); waited != c.want {
					t.Errorf("%s, %s: waited %v, want %v", name, how, waited, c.want)
				}
				if changing := !grant(); changing != (c.age < timeout && how != "all") {
					t.Errorf("%s, %s: changing is %v", name, how, changing)
				}
				time.Sleep(time.Second)
				if contended := !grant(); contended != (c.want > 0 && how != "all") {
					t.Errorf("%s, %s: contended is %v", name, how, contended)
				}
				time.Sleep(10 * time.Second)
				if !grant() {
					t.Errorf("%s, %s: the directory stays contended", name, how)
				}
			})
		}
	}
}

// A second site's applier changes a directory many times a second, while a reader follows it.
func TestEntriesAreNotCachedWhileChangesContinue(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		fs := newFileSystem(backend{}, nil, nil)
		fs.caches.entries.notify.Store(new(func(entryKey) error { return nil }))
		grant := func(name string) bool {
			r := &request{fs: fs, op: opLookup}
			defer r.reply().Send(fs.caches.now())
			return fs.caches.entries.grant(r, entryKey{cfs.RootIno, name}, false)
		}
		for i := range 60 {
			name := strconv.Itoa(i)
			if cached := grant(name); cached != (i == 0) {
				t.Fatalf("entry %d: cached is %v", i, cached)
			}
			fs.caches.ForgetEntry(cfs.RootIno, name)
			time.Sleep(time.Second / 2)
		}
		time.Sleep(time.Second / 2)
		if !grant("last") {
			t.Error("no entry is cached after the changes have ended")
		}
	})
}

// TestEntriesAreInvalidated changes cached entries behind the kernel's back.
func TestEntriesAreInvalidated(t *testing.T) {
	for name, expireOnly := range map[string]bool{"by notification": true, "by timeout": false} {
		t.Run(name, func(t *testing.T) {
			m := newMemFS()
			dir, s := mounted(t, m)
			if !expireOnly {
				s.fs.caches.entries.notify.Store(nil)
			}
			for _, c := range []struct {
				name   string
				cache  func(path string) error
				exists bool
			}{
				{"created", func(path string) error { return os.WriteFile(path, nil, 0o644) }, true},
				{"absent", func(path string) error { return nil }, false},
				{"renamed", func(path string) error {
					check(t, os.WriteFile(dir+"/old", nil, 0o644))
					return unix.Rename(dir+"/old", path)
				}, true},
			} {
				sub, err := m.Create(t.Context(), cfs.Cred{}, cfs.RootIno, c.name, cfs.ModeDir|0o755, 0, "", true)
				check(t, err)
				path := filepath.Join(dir, c.name, "entry")
				check(t, c.cache(path))
				if exists := unix.Access(path, unix.F_OK) == nil; exists != c.exists {
					t.Fatalf("%s: exists is %v", c.name, exists)
				}
				if c.exists {
					check(t, m.Rename(t.Context(), cfs.Cred{}, sub.Ino, "entry", sub.Ino, "moved", 0))
				} else {
					_, err = m.Create(t.Context(), cfs.Cred{}, sub.Ino, "entry", cfs.ModeRegular, 0, "", true)
					check(t, err)
				}
				s.fs.caches.ForgetEntry(sub.Ino, "entry")
				if exists := unix.Access(path, unix.F_OK) == nil; exists == c.exists {
					t.Errorf("%s: the kernel still uses the old entry", c.name)
				}
			}
		})
	}
}

// TestRenameWithoutLease loses the lease of the new name to another client, which then removes it.
func TestRenameWithoutLease(t *testing.T) {
	m := newMemFS()
	dir, _ := mounted(t, m)
	check(t, os.WriteFile(dir+"/old", nil, 0o644))
	overtake := func(ctx context.Context, call string, _ cfs.Ino) error {
		if call == "rename" {
			m.unleased.Store(true)
		}
		return nil
	}
	m.before.Store(&overtake)
	check(t, unix.Rename(dir+"/old", dir+"/new"))
	check(t, m.Unlink(t.Context(), cfs.Cred{}, cfs.RootIno, "new"))
	wantErrno(t, "the removed name", unix.Access(dir+"/new", unix.F_OK), unix.ENOENT)
}

// TestSeekToARemovedEntry resumes a listing at the cookie of a removed entry. The remaining entries
// would fill exactly one page of the kernel's listing cache.
func TestSeekToARemovedEntry(t *testing.T) {
	const files = 127
	dir, _ := mounted(t, newMemFS())
	first := "0"
	for i := range files {
		name := fmt.Sprint(i)
		check(t, os.WriteFile(dir+"/"+name, nil, 0o644))
		if cfs.Cookie(name) < cfs.Cookie(first) {
			first = name
		}
	}
	check(t, os.Remove(dir+"/"+first))
	d, err := os.Open(dir)
	check(t, err)
	defer d.Close()
	for _, cookie := range []uint64{0, cfs.Cookie(first)} {
		_, err = d.Seek(int64(cookie), io.SeekStart)
		check(t, err)
		if names, err := d.Readdirnames(-1); err != nil || len(names) != files-1 {
			t.Errorf("from cookie %d: %d names, %v; want %d", cookie, len(names), err, files-1)
		}
	}
}
