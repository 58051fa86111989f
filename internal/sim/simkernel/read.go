package simkernel

import (
	"context"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// maxReadAhead is the read_ahead_kb that a mount sets by default, in bytes.
const maxReadAhead = 1 << 20

// ReadAt calls pread(2) until p is full or the file ends.
func (f *File) ReadAt(ctx context.Context, p []byte, off uint64) (n int, err error) {
	err = f.run(ctx, func(t *thread) error {
		if f.direct() {
			n, err = f.readDirect(t, p, off)
		} else if err = f.updateSize(t); err == nil {
			n, err = f.readCached(t, p, off)
		}
		return err
	})
	return n, err
}

// SeekEnd is lseek(2) to SEEK_END. It returns the cached size, even if a reply was discarded.
func (f *File) SeekEnd(ctx context.Context) (off uint64, err error) {
	err = f.run(ctx, func(t *thread) error {
		err = f.updateSize(t)
		off = f.inode.attr.Size
		return err
	})
	return off, err
}

func (f *File) updateSize(t *thread) (err error) {
	if !f.inode.has(attrSize) {
		_, err = t.refreshSize(f.inode, f)
	}
	return err
}

// ReadMapped reads through a mapping, which uses the pages without a check of the attributes. It
// stops at the cached size. So do sendfile(2) and splice(2).
func (f *File) ReadMapped(ctx context.Context, p []byte, off uint64) (n int, err error) {
	err = f.run(ctx, func(t *thread) error {
		n, err = f.readCached(t, p, off)
		return err
	})
	return n, err
}

func (f *File) sendRead(t *thread, p []byte, off uint64, flags uint32) (n int, _ error) {
	err := t.request("READ", f.inode.id, func(h gofuse.InHeader) gofuse.Status {
		in := &gofuse.ReadIn{InHeader: h, Fh: f.open.Fh, Offset: off, Size: uint32(len(p)), Flags: f.flags, ReadFlags: flags}
		result, status := t.fs.Read(t.killed, in, p)
		if status.Ok() {
			var data []byte
			data, status = result.Bytes(p)
			n = copy(p, data)
		}
		return status
	})
	f.inode.invalid |= attrTimes
	return n, err
}

func (f *File) readDirect(t *thread, p []byte, off uint64) (done int, _ error) {
	for done < len(p) {
		part := p[done:min(len(p), done+requestBytes)]
		n, err := f.sendRead(t, part, off+uint64(done), gofuse.READ_LOCKOWNER)
		if done += n; err != nil || n < len(part) {
			return done, err
		}
	}
	return done, nil
}

func (f *File) readCached(t *thread, p []byte, off uint64) (done int, _ error) {
	n, end := f.inode, off+uint64(len(p))
	if f.readAhead = min(max(2*f.readAhead, uint64(len(p))), maxReadAhead); off != f.nextRead {
		f.readAhead = 0
	}
	f.nextRead = end
	for pos := off; pos < min(end, n.attr.Size); pos = off + uint64(done) {
		at := pageStart(pos)
		if pg := n.pages[at]; pg == nil || pg.data == nil && !pg.locked {
			delete(n.pages, at)
			f.startReads(t, at, min(end+f.readAhead, n.attr.Size))
		}
		pg := n.pages[at]
		switch {
		case !t.waitWhile(t.killed, func() bool { return pg.locked }):
			return done, syscall.EINTR
		case pg.err == nil && n.pages[at] != pg: // It was dropped during the wait.
		case pg.data != nil && pos < n.attr.Size:
			done += copy(p[done:], pg.data[pos-at:min(pageBytes, n.attr.Size-at)])
		case pg.err != nil:
			return done, pg.err
		}
	}
	return done, nil
}

// startReads locks the missing pages from at to end, and sends a READ for each run of them.
func (f *File) startReads(t *thread, at, end uint64) {
	for n := f.inode; at < end; {
		var run []*page
		start, sent := at, t.version
		for ; at < min(end, start+requestBytes) && n.pages[at] == nil; at += pageBytes {
			n.pages[at] = &page{locked: true}
			run = append(run, n.pages[at])
		}
		if run == nil {
			at += pageBytes
			continue
		}
		f.refs++
		t.async(func(t *thread) {
			defer f.unref(t)
			f.fill(t, run, start, sent)
		})
	}
}

// fill reads locked pages, and unlocks them. A short reply sets the size, unless it is superseded.
func (f *File) fill(t *thread, run []*page, start, sent uint64) {
	n, buf := f.inode, make([]byte, len(run)*pageBytes)
	got, err := f.sendRead(t, buf, start, 0)
	clear(buf[got:])
	if end := start + uint64(got); err == nil && got < len(buf) && end < n.attr.Size && n.version <= sent && !n.resizing {
		t.supersede(n, 0)
		n.attr.Size, n.truncated = end, n.version
	}
	for i, pg := range run {
		if pg.locked, pg.err = false, err; err == nil {
			pg.data = buf[i*pageBytes:][:pageBytes]
		}
	}
	t.unlocked.Notify()
}
