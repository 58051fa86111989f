package admin

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// purgePage bounds the entries of one request, and so how long others wait behind it.
	purgePage = 512
	// purgeRest is how much longer a purge pauses than its requests have taken. It keeps the purge to
	// a share of one of the leader's threads, and makes it slow down when the leader is busy.
	purgeRest = 1
	// maxPurgePause bounds one pause, because a request may have waited for a silent client.
	maxPurgePause = time.Second
	// maxPurgedLinks bounds the remembered files with several names. The further names of others count
	// twice in a listing, and are removed only by a later purge.
	maxPurgedLinks = 1 << 20
	// maxPurgedPath is the longest path of a directory that the cluster checks, in bytes.
	maxPurgedPath = 4096
)

// purger is the state of Client.Purge.
type purger struct {
	c      *Client
	opt    PurgeOptions
	top    cfs.Attr
	accept []use.Reason

	result  PurgeResult
	users   map[uint32]*PurgeTotal
	entries uint64
	owed    time.Duration // of rest
	// linked has the files of which a name has been purged and others remain, with the change time
	// that its removal has caused.
	linked map[cfs.Ino]int64
	batch  []candidate
	pass   treePass
	// spareFrom is the last use from which a file is old only if downtime counts. treeUsed is the last
	// use of the current tree.
	spareFrom, treeUsed time.Time
	// removed counts the names that have been listed or removed.
	removed uint64
}

type candidate struct {
	dir     cfs.Ino
	dirPath string
	cfs.Dirent
}

// walk purges a directory, which has the given names below the top.
func (p *purger) walk(ctx context.Context, dir cfs.Ino, names []string) error {
	dirPath := path.Join(p.result.Path, path.Join(names...))
	if len(dirPath) > maxPurgedPath {
		return nil
	}
	return p.eachEntry(ctx, dir, func(e cfs.Dirent) error {
		return p.visit(ctx, candidate{dir, dirPath, e}, append(slices.Clip(names), e.Name))
	})
}

// eachEntry calls fn for the entries of a directory, until it returns an error.
func (p *purger) eachEntry(ctx context.Context, dir cfs.Ino, fn func(cfs.Dirent) error) error {
	for q := (&cfs.Query{Kind: cfs.QueryReadDir, Dir: dir, Limit: purgePage, WithAttrs: true}); ; {
		start := time.Now()
		a, err := p.c.conn().Query(ctx, q)
		if errors.Is(err, cfs.Stale) || errors.Is(err, cfs.NotFound) { // It has just been removed.
			return nil
		}
		if err == nil {
			err = p.rest(ctx, start)
		}
		for i := 0; err == nil && i < len(a.Entries); i++ {
			q.Name = a.Entries[i].Name
			err = fn(a.Entries[i])
		}
		if err != nil || !a.More || len(a.Entries) == 0 {
			return err
		}
	}
}

// noteProgress counts an entry, unless the first pass over its tree has done so.
func (p *purger) noteProgress() {
	if p.pass == outsideTrees {
		p.entries++
	}
	if p.opt.Progress != nil {
		p.opt.Progress(p.entries)
	}
}

func (p *purger) visit(ctx context.Context, e candidate, names []string) error {
	p.noteProgress()
	// An excluded file that is open keeps its tree too, and that pass removes nothing.
	if p.pass != checkingTree && p.opt.Exclude != nil && p.opt.Exclude(names) {
		return nil
	}
	if e.Mode&cfs.ModeType == cfs.ModeDir {
		return p.visitDir(ctx, e, names)
	}
	switch {
	case !p.isOld(e.Attr) && p.pass != outsideTrees:
		return errTreeInUse
	case !p.isOld(e.Attr) || !e.Attr.IsRegular():
		return nil
	case !p.opt.Delete:
		return p.count(e, e.Attr.CtimeNS)
	}
	if p.batch = append(p.batch, e); len(p.batch) < use.MaxPurged {
		return nil
	}
	return p.sendBatch(ctx)
}

func (p *purger) visitDir(ctx context.Context, e candidate, names []string) error {
	if e.Attr == nil {
		a, err := p.c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: e.Ino})
		if errors.Is(err, cfs.Stale) || errors.Is(err, cfs.NotFound) {
			return nil
		} else if err != nil {
			return err
		}
		e.Attr = &a.Attr
	}
	switch {
	case e.Attr.Volume != p.top.Volume:
		if p.pass != checkingTree {
			p.result.Volumes = append(p.result.Volumes, path.Join(e.dirPath, e.Name))
		}
		return nil
	case len(names) == p.opt.TreeDepth:
		return p.purgeTree(ctx, e, names)
	}
	return p.walk(ctx, e.Ino, names)
}

// isOld reports whether an entry's times are all before the limit. A listing lacks the attributes
// of an inode that a client has leased, which is in use.
func (p *purger) isOld(a *cfs.Attr) bool { return a != nil && p.lastUse(a).Before(p.result.Before) }

// lastUse returns the newest of a file's times, apart from a change that this purge has caused.
func (p *purger) lastUse(a *cfs.Attr) time.Time {
	var ownCtimeNS int64
	if p.opt.Delete {
		ownCtimeNS = p.linked[a.Ino]
	}
	return time.Unix(0, use.LastUseNS(a, ownCtimeNS)).UTC()
}

// count reports a name that is listed or removed. ctimeNS is its file's change time afterwards.
func (p *purger) count(e candidate, ctimeNS int64) error {
	a := e.Attr
	file := PurgedFile{Path: path.Join(e.dirPath, e.Name), UID: a.UID, Bytes: a.Blocks * 512, LastUsed: p.lastUse(a)}
	used := file.LastUsed
	if p.pass == purgingTree {
		used = p.treeUsed
	}
	if !p.opt.Delete && !used.Before(p.spareFrom) {
		file.Risk = use.Downtime.String()
		p.result.Spared++
	}
	if p.users[a.UID] == nil {
		p.users[a.UID] = &PurgeTotal{UID: a.UID}
	}
	total := p.users[a.UID]
	total.Files++
	p.removed++
	_, counted := p.linked[a.Ino]
	if !counted {
		total.Bytes += file.Bytes
	}
	if counted || a.Nlink > 1 && len(p.linked) < maxPurgedLinks {
		p.linked[a.Ino] = ctimeNS
	}
	if p.opt.Each == nil {
		return nil
	}
	return p.opt.Each(file)
}

// sendBatch removes the files of the batch, or only checks them in that pass over a tree.
func (p *purger) sendBatch(ctx context.Context) error {
	batch := p.batch
	if p.batch = nil; len(batch) == 0 {
		return nil
	}
	var files []*wirepb.PurgedFile
	for _, e := range batch {
		files = append(files, &wirepb.PurgedFile{
			Dir: uint64(e.dir), DirPath: []byte(e.dirPath), Name: []byte(e.Name), Ino: uint64(e.Ino), OwnCtimeNs: p.linked[e.Ino],
		})
	}
	if p.pass == checkingTree {
		return p.checkFiles(ctx, files)
	}
	start, kept := time.Now(), p.result.Kept
	reply, retried, err := p.request(ctx, wirepb.Use_PURGE, files)
	if err != nil {
		return err
	}
	for i, r := range reply.Results {
		removed := r.Removed
		if !removed && retried { // The reply to an earlier attempt may have been lost.
			_, err := p.c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: batch[i].Ino})
			removed = errors.Is(err, cfs.Stale)
		}
		if !removed {
			p.result.Kept++
		} else if err := p.count(batch[i], r.CtimeNs); err != nil {
			return err
		}
	}
	if p.pass == purgingTree && p.result.Kept > kept {
		return errTreeInUse
	}
	return p.rest(ctx, start)
}

// rest pauses in proportion to a request that began at start. Short pauses are added up.
func (p *purger) rest(ctx context.Context, start time.Time) error {
	p.owed += purgeRest * time.Since(start)
	if p.owed < 10*time.Millisecond {
		return nil
	}
	pause := min(p.owed, maxPurgePause)
	p.owed = 0
	return conn.Sleep(ctx, pause)
}
