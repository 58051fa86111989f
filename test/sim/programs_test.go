package sim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/perm"
)

func (m *mount) registry() prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	m.client.Stats().Register(registry)
	return registry
}

// fetched returns the bytes that a mount has read from devices.
func (m *mount) fetched() float64 {
	return m.site.metricsOf(m.registry())("claudefs_client_bytes_fetched_total", "")
}

// entriesOf returns the log entries of a job, including those that return its leases.
func (s *site) entriesOf(job func()) float64 {
	before := s.totals()["log_entries_per_op"]
	job()
	time.Sleep(12 * time.Second)
	return s.totals()["log_entries_per_op"] - before
}

func programsPlan() plan {
	p := threeServers()
	p.WriteBehind, p.RequestTime = true, 50*time.Microsecond
	return p
}

// treeFile is a file that a program visits, and the directory that it writes to.
type treeFile struct {
	entry
	ino, target cfs.Ino
}

// treePrograms make the calls of a program for each file of a tree.
var treePrograms = map[string]func(context.Context, *mount, treeFile) error{
	"untar under a default ACL": func(ctx context.Context, m *mount, f treeFile) (err error) {
		c := fileCopy{entry: entry{f.target, f.name}, data: []byte("data")}
		for _, call := range []string{"create", "write", "utimes", "chown", "chmod", "close"} {
			err = errors.Join(err, c.step(ctx, m, call))
		}
		return errors.Join(err, errorOf(m.GetXattr(ctx, root, c.attr.Ino, cfs.XattrACLAccess)))
	},
	"cp -al": func(ctx context.Context, m *mount, f treeFile) error {
		return m.Link(ctx, root, f.ino, f.target, f.name)
	},
	"cp -r": func(ctx context.Context, m *mount, f treeFile) error {
		return m.withFile(ctx, f.dir, f.name, os.O_RDONLY, func(src openFile) error {
			return m.withFile(ctx, f.target, f.name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, func(dst openFile) error {
				return errorOf(src.CopyRange(ctx, dst, 0, 0, 1<<30))
			})
		})
	},
	"chmod -R": func(ctx context.Context, m *mount, f treeFile) error {
		return m.SetAttr(ctx, root, f.ino, cfs.SetMode, cfs.Attr{Mode: 0o664})
	},
	"touch": func(ctx context.Context, m *mount, f treeFile) error {
		return m.withFile(ctx, f.dir, f.name, os.O_WRONLY|os.O_CREATE, func(openFile) error {
			return m.SetAttr(ctx, root, f.ino, cfs.SetMtime, cfs.Attr{MtimeNS: 1e18})
		})
	},
	"overwrite": func(ctx context.Context, m *mount, f treeFile) error {
		return m.withFile(ctx, f.dir, f.name, os.O_WRONLY|os.O_TRUNC, func(o openFile) error { return errorOf(o.WriteAt(ctx, []byte("new"), 0)) })
	},
	"sed -i": func(ctx context.Context, m *mount, f treeFile) error {
		data, err := m.readFile(ctx, f.dir, f.name)
		c := fileCopy{entry: f.entry, data: data}
		for _, call := range []string{"temp", "write", "chown", "acl", "close", "rename"} {
			err = errors.Join(err, c.step(ctx, m, call))
		}
		return err
	},
	"temporary files": func(ctx context.Context, m *mount, f treeFile) error {
		return m.withFile(ctx, f.target, f.name, os.O_RDWR|os.O_CREATE|os.O_EXCL, func(o openFile) error {
			return errors.Join(m.Unlink(ctx, root, f.target, f.name), errorOf(o.WriteAt(ctx, []byte("scratch"), 0)))
		})
	},
	"link and unlink": func(ctx context.Context, m *mount, f treeFile) error { // as git does
		c := fileCopy{entry: entry{f.target, f.name}, data: []byte("object")}
		err := errors.Join(c.step(ctx, m, "temp"), c.step(ctx, m, "write"), c.step(ctx, m, "close"))
		return errors.Join(err, m.Link(ctx, root, c.attr.Ino, f.target, f.name), m.Unlink(ctx, root, f.target, f.name+".temp"))
	},
}

// The mount has no lease left on the tree, and another mount has read it.
func TestChangesOfATreeShareLogEntries(t *testing.T) {
	const dirs, files = 6, 30
	for _, name := range names(treePrograms) {
		t.Run(name, func(t *testing.T) {
			simulate(t, programsPlan(), func(r *run) {
				s, ctx := r.sites[0], within(settleTimeout)
				m, reader := s.steady[0], s.steady[1]
				top := m.mkdir(cfs.RootIno, "job")
				if name == "untar under a default ACL" {
					r.must(m.SetXattr(ctx, root, top, cfs.XattrACLDefault, perm.UserACL(0o750, 1000, 7).Encode(), 0))
				}
				var tree []cfs.Ino
				for d := range dirs {
					tree = append(tree, m.mkdir(top, fmt.Sprint(d)))
					for f := range files {
						r.must(m.writeAndClose(ctx, tree[d], fmt.Sprint(f), content(1, 0, 1+1000*f)))
					}
				}
				r.must(errorOf(reader.readFile(ctx, tree[0], "7")))
				time.Sleep(40 * time.Second)
				entries := s.entriesOf(func() {
					for d, dir := range tree {
						target, err := m.Mkdir(ctx, root, top, fmt.Sprint("new-", d), 0o755)
						listed, listErr := m.ReadDir(ctx, root, dir)
						r.must(errors.Join(err, listErr))
						for _, e := range listed {
							r.must(errorOf(m.Lookup(ctx, root, dir, e.Name)))
							r.must(treePrograms[name](ctx, m, treeFile{entry{dir, e.Name}, e.Ino, target}))
						}
					}
				})
				if t.Logf("%.3f entries for each file", entries/dirs/files); entries > 0.25*dirs*files {
					r.violated("%d files took %.0f log entries", dirs*files, entries)
				}
				s.checkConsistency()
			})
		})
	}
}

// dataSet returns mounts, and the directory of a file "data" that none of them has cached.
func (s *site) dataSet(mounts, size int) (on []*mount, dir cfs.Ino) {
	dir = s.steady[0].mkdir(cfs.RootIno, "set")
	s.must(s.steady[0].writeFile(within(callTimeout), dir, "data", 0, content(1, 0, size)))
	// The kernel drops the written pages once, when it sees their mtime.
	s.must(errorOf(s.steady[0].readFile(within(callTimeout), dir, "data")))
	for range mounts { // The stripe cache would hide dropped pages.
		on = append(on, s.newMountWith(client.Config{MemoryBytes: client.MinMemoryBytes, NoHedge: true}))
	}
	time.Sleep(10 * time.Second)
	return on, dir
}

func (m *mount) openData(dir cfs.Ino, flags int) kernelFile {
	f, err := m.OpenAt(within(callTimeout), root, dir, "data", flags)
	m.site.must(err)
	return f.(kernelFile)
}

func (m *mount) wantMapped(f kernelFile, want []byte) {
	got := make([]byte, len(want))
	if _, err := f.ReadMapped(within(callTimeout), got, 0); err != nil || !slices.Equal(got, want) {
		m.site.violated("%s: the mapping has other bytes than were written: %v", m.name, err)
	}
}

func TestReadersInWriteModeFetchEachByteOnce(t *testing.T) {
	const size = 1 << 20
	simulate(t, programsPlan(), func(r *run) {
		on, dir := r.sites[0].dataSet(3, size)
		data, held := content(1, 0, size), on[0].openData(dir, os.O_RDWR)
		for range 5 {
			for _, m := range on {
				f := m.openData(dir, os.O_RDWR)
				m.wantMapped(f, data)
				r.must(f.Close(within(callTimeout)))
			}
			on[0].wantMapped(held, data)
			time.Sleep(10 * time.Second) // The access times are committed meanwhile.
		}
		for _, m := range on {
			if got := m.fetched(); got < size || got > 1.1*size {
				r.violated("%s has fetched %.0f bytes of %d", m.name, got, size)
			}
		}
		writer := on[1].openData(dir, os.O_RDWR)
		r.must(errorOf(writer.WriteAt(within(callTimeout), []byte("new"), 5000)))
		copy(data[5000:], "new")
		on[0].wantMapped(held, data)
	})
}

func TestAttributeChangesDropNoPages(t *testing.T) {
	const size = 1 << 20
	simulate(t, programsPlan(), func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		on, dir := s.dataSet(2, size)
		author, changer, data := s.steady[0], s.steady[1], content(1, 0, size)
		held, before := on[0].openData(dir, os.O_RDONLY), author.fetched()
		a, err := changer.Lookup(ctx, root, dir, "data")
		r.must(err)
		for _, change := range []func() error{
			func() error { return nil },
			func() error {
				return changer.SetAttr(ctx, root, a.Ino, cfs.SetMode|cfs.SetUID, cfs.Attr{Mode: 0o640, UID: 7})
			},
			func() error { return changer.SetXattr(ctx, root, a.Ino, xattrName, []byte("x"), 0) },
			func() error { return changer.Link(ctx, root, a.Ino, dir, "link") },
			func() error { return changer.Rename(ctx, root, dir, "link", dir, "renamed", 0) },
			func() error { return changer.Unlink(ctx, root, dir, "renamed") },
		} {
			r.must(change())
			on[0].wantMapped(held, data)
			r.must(errors.Join(errorOf(on[1].readFile(ctx, dir, "data")), errorOf(author.readFile(ctx, dir, "data"))))
		}
		if open, closed, own := on[0].fetched(), on[1].fetched(), author.fetched()-before; max(open, closed) > 1.1*size || own > 0 {
			r.violated("of %d bytes, the mounts have fetched %.0f while open, %.0f between opens, and %.0f after writing them", size, open, closed, own)
		}
		// The lease of the content has outlasted that of the attributes.
		r.must(changer.SetAttr(ctx, root, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o600}))
		r.must(changer.writeFile(ctx, dir, "data", 0, []byte("new")))
		on[0].wantMapped(held, append([]byte("new"), data[3:]...))
	})
}

// All ranks have handles with the page cache, and each WRITE holds the lock of a page.
func TestRanksThatOpenFirstAndThenWriteDoNotStall(t *testing.T) {
	const ranks, rounds = 4, 12
	for _, record := range []int{100, 4096, 47_008} {
		for _, writeThrough := range []bool{false, true} {
			t.Run(fmt.Sprint(record, " bytes, write-through ", writeThrough), func(t *testing.T) {
				p := programsPlan()
				p.WriteThrough = writeThrough
				simulate(t, p, func(r *run) {
					job := &trial{site: r.sites[0], ctx: within(settleTimeout)}
					size := ranks * rounds * record
					on, dir := job.dataSet(ranks, size)
					var files []kernelFile
					for _, m := range on {
						files = append(files, m.openData(dir, os.O_RDWR))
					}
					on[0].wantMapped(files[0], content(1, 0, size))
					data := content(2, 0, size)
					job.each(ranks*rounds, ranks, func(i int) error {
						start := time.Now()
						_, err := files[i%ranks].WriteAt(job.ctx, data[i*record:][:record], uint64(i*record))
						if took := time.Since(start); took > client.ForgetTimeout/3 {
							r.violated("write %d took %v", i, took)
						}
						return err
					})
					for i, m := range on {
						got := make([]byte, size)
						if _, err := files[i].ReadAt(job.ctx, got, 0); err != nil || !slices.Equal(got, data) {
							r.violated("%s does not read all writes: %v", m.name, err)
						}
					}
				})
			})
		}
	}
}
