package fuse

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// pageIOPollFirst and pageIOPollMax are how often it is looked whether requests were answered.
	pageIOPollFirst = 50 * time.Microsecond
	pageIOPollMax   = 10 * time.Millisecond
)

// pageIO counts the requests that read or write pages, by inode. The kernel has the pages of a request locked until its
// answer, and a notification about them waits for that where not even SIGKILL ends it. A daemon that is killed then ends only by its guard,
// where it has one: its thread waits for the answer, and the kernel gives the request up only when the daemon has ended. So we wait here
// before the kernel is told. The zero value is ready.
type pageIO struct {
	shard [inoTableShards]struct {
		sync.Mutex
		of map[cfs.Ino]pageRequests
	}
}

type pageRequests struct {
	waiting  int    // for their answer
	answered uint64 // while this is there
	watched  int    // by so many in wait
}

// begin counts a request, until end.
func (p *pageIO) begin(i cfs.Ino) { p.add(i, 1) }

func (p *pageIO) end(i cfs.Ino) { p.add(i, -1) }

func (p *pageIO) add(i cfs.Ino, n int) {
	s := &p.shard[uint64(i)%inoTableShards]
	s.Lock()
	defer s.Unlock()
	r := s.of[i]
	if r.waiting += n; n < 0 {
		r.answered++
	}
	p.keepLocked(&s.of, i, r)
}

// keepLocked keeps what is known of an inode while there is somebody whom it concerns.
func (p *pageIO) keepLocked(of *map[cfs.Ino]pageRequests, i cfs.Ino, r pageRequests) {
	if r.waiting == 0 && r.watched == 0 {
		delete(*of, i)
		return
	}
	if *of == nil {
		*of = make(map[cfs.Ino]pageRequests)
	}
	(*of)[i] = r
}

func (p *pageIO) watch(i cfs.Ino, n int) pageRequests {
	s := &p.shard[uint64(i)%inoTableShards]
	s.Lock()
	defer s.Unlock()
	r := s.of[i]
	r.watched += n
	p.keepLocked(&s.of, i, r)
	return r
}

func (p *pageIO) now(i cfs.Ino) pageRequests {
	s := &p.shard[uint64(i)%inoTableShards]
	s.Lock()
	defer s.Unlock()
	return s.of[i]
}

// wait waits until as many requests of an inode were answered as wait now: there may be new ones all the time.
func (p *pageIO) wait(i cfs.Ino) {
	first := p.watch(i, 1)
	defer p.watch(i, -1)
	until := first.answered + uint64(first.waiting)
	for pause := pageIOPollFirst; p.now(i).answered < until; pause = min(2*pause, pageIOPollMax) {
		time.Sleep(pause)
	}
}
