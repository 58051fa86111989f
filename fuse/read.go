package fuse

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

// Read serves a READ. buf becomes the reply.
func (fs *fileSystem) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	r := fs.begin(opRead, cancel, &in.InHeader)
	r.directIO = isDirect(in)
	var n int
	var err error
	if fs.snapshot.skipsOpens() {
		n, err = fs.snapshot.readers.read(r, buf, in.Offset)
	} else {
		n, err = fs.readHandle(r, in, buf)
	}
	if status := r.endRead(in.Uid, n, err); !status.Ok() {
		return nil, status
	}
	return gofuse.ReadResultData(buf[:n]), gofuse.OK
}

// endRead is end for a READ that has returned n bytes to a user.
func (r *request) endRead(uid uint32, n int, err error) gofuse.Status {
	if err == nil {
		r.fs.metrics.bytes.read.Add(float64(n))
		r.fs.users.Read(uid, n)
		r.job.Read(n)
	}
	return r.end(err)
}

func (fs *fileSystem) readHandle(r *request, in *gofuse.ReadIn, buf []byte) (int, error) {
	h, err := fs.handle(in.Fh)
	if err != nil {
		return 0, err
	}
	if h.usesPages(in.Flags) {
		fs.caches.record(h.ino, (*kernelcache.Record).BeginIO)
		defer fs.caches.record(h.ino, (*kernelcache.Record).EndIO)
	}
	if err := h.pass.Push(r, in.Offset, uint64(len(buf))); err != nil {
		return 0, err
	}
	fs.beforeRead(h, in)
	n, err := h.pass.Read(r, h.file, buf, in.Offset)
	if err == nil {
		fs.afterRead(h, in, n)
	}
	return n, err
}

// isDirect reports whether a READ bypasses the page cache. Only such a READ names a lock owner.
func isDirect(in *gofuse.ReadIn) bool { return in.ReadFlags&gofuse.READ_LOCKOWNER != 0 }

// beforeRead records that a READ may fill pages, or else evicts the pages that it bypasses.
func (fs *fileSystem) beforeRead(h *openFile, in *gofuse.ReadIn) {
	if isDirect(in) {
		fs.evictBypassedPages(h, in.Offset, int(in.Size))
	} else {
		pages := kernelcache.Range{Off: in.Offset, End: in.Offset + uint64(in.Size)}
		fs.caches.record(h.ino, func(n *kernelcache.Record) { n.Read(pages) })
	}
}

// afterRead records the pages that a READ of n bytes has filled.
func (fs *fileSystem) afterRead(h *openFile, in *gofuse.ReadIn, n int) {
	if isDirect(in) {
		return
	}
	fs.caches.pagesFilled(h.ino)
	if n < int(in.Size) {
		fs.caches.record(h.ino, func(record *kernelcache.Record) { record.ReadShort(in.Offset + uint64(n)) })
	}
}

// pendingRead is a READ that began without blocking. It implements kernel.Read.
type pendingRead struct {
	client.PendingRead
	in     gofuse.ReadIn
	r      *request
	handle *openFile // nil if the kernel sends no OPEN
	reader *reader   // replaces handle
}

var _ kernel.ReadBatcher = (*fileSystem)(nil)

// BeginRead implements kernel.ReadBatcher. It declines files with a copy in the cache directory.
func (fs *fileSystem) BeginRead(in gofuse.ReadIn, buf []byte) kernel.Read {
	if fs.newReadBatch == nil {
		return nil
	}
	p := &pendingRead{in: in}
	f := p.findFile(fs)
	if f == nil {
		return nil
	}
	p.r = fs.begin(opRead, nil, &p.in.InHeader)
	p.r.directIO = isDirect(&p.in)
	if h := p.handle; h != nil {
		if h.usesPages(in.Flags) {
			fs.caches.record(h.ino, (*kernelcache.Record).BeginIO)
		}
		fs.beforeRead(h, &p.in)
	}
	f.BeginRead(p.r, &p.PendingRead, buf, in.Offset)
	return p
}

// findFile sets handle or reader and returns its file. It returns nil if the READ might block
// outside the client.
func (p *pendingRead) findFile(fs *fileSystem) *client.File {
	if fs.snapshot.skipsOpens() {
		ino, _ := splitNode(p.in.NodeId)
		if p.reader = fs.snapshot.readers.acquire(ino, nil); p.reader == nil {
			return nil
		}
		f, ok := p.reader.file.(*client.File)
		if !ok { // A mount option may wrap the client's files.
			fs.snapshot.readers.release(ino, p.reader, false)
		}
		return f
	}
	h, err := fs.handle(p.in.Fh)
	if err != nil || h.pass.UsesCache() || fs.mustEvictPages(h) {
		return nil
	}
	p.handle = h
	f, _ := h.file.(*client.File)
	return f
}

// Finish implements kernel.Read.
func (p *pendingRead) Finish(interrupt <-chan struct{}) (int, gofuse.Status) {
	r, fs := p.r, p.r.fs
	r.interrupt = interrupt
	n, err := p.PendingRead.Finish(r)
	if h := p.handle; h == nil {
		fs.snapshot.readers.release(r.node, p.reader, n < int(p.in.Size))
	} else {
		if err == nil {
			fs.afterRead(h, &p.in, n)
		}
		if h.usesPages(p.in.Flags) {
			fs.caches.record(h.ino, (*kernelcache.Record).EndIO)
		}
	}
	return n, r.endRead(p.in.Uid, n, err)
}

// readBatch implements kernel.ReadBatch.
type readBatch struct{ client.ReadBatch }

// NewReadBatch implements kernel.ReadBatcher.
func (fs *fileSystem) NewReadBatch(loop kernel.ReadLoop) kernel.ReadBatch {
	return readBatch{fs.newReadBatch(loop)}
}

// Add implements kernel.ReadBatch.
func (b readBatch) Add(r kernel.Read, tag uint32) {
	b.ReadBatch.Add(&r.(*pendingRead).PendingRead, tag)
}
