package fuse

import (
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
type pageIO struct{ shard inoShards[pageRequests] }

type pageRequests struct {
	waiting  int    // requests without a reply
	answered uint64 // replies since this entry was added
	watched  int    // calls of wait
}

// begin counts a request, until end.
func (p *pageIO) begin(i cfs.Ino) { p.add(i, pageRequests{waiting: 1}) }

func (p *pageIO) end(i cfs.Ino) { p.add(i, pageRequests{waiting: -1, answered: 1}) }

func (p *pageIO) now(i cfs.Ino) pageRequests { return p.add(i, pageRequests{}) }

// add adds d to an inode's counts and returns them. It drops an entry that is not in use.
func (p *pageIO) add(i cfs.Ino, d pageRequests) pageRequests {
	s := p.shard.lock(i)
	defer s.Unlock()
	r := s.value[i]
	r = pageRequests{r.waiting + d.waiting, r.answered + d.answered, r.watched + d.watched}
	if r.waiting == 0 && r.watched == 0 {
		delete(s.value, i)
	} else {
		s.value[i] = r
	}
	return r
}

// wait waits until as many requests of an inode were answered as wait now: there may be new ones all the time.
func (p *pageIO) wait(i cfs.Ino) {
	first := p.add(i, pageRequests{watched: 1})
	defer p.add(i, pageRequests{watched: -1})
	until := first.answered + uint64(first.waiting)
	for pause := pageIOPollFirst; p.now(i).answered < until; pause = min(2*pause, pageIOPollMax) {
		time.Sleep(pause)
	}
}
