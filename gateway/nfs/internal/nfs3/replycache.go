package nfs3

import (
	"container/heap"
	"container/list"
	"context"
	"hash/maphash"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// replayPolicy says what happens to a retransmitted call.
type replayPolicy uint8

const (
	repeatable replayPolicy = iota // It is executed again.
	// oneAtATime executes it again after the original has ended. Otherwise a delayed WRITE could
	// overwrite data that the client sent after the reply to its retransmission.
	oneAtATime
	once // It gets the reply of the original.
)

const (
	// maxCachedReplies bounds the cache, at about 800 bytes for each reply.
	maxCachedReplies = 32 << 10
	// replyLifetime covers several of the Linux client's retransmission timeouts of one minute.
	replyLifetime = 10 * time.Minute
	// checksumBytes is the length of the arguments that identify a call. It covers any two handles
	// with valid names, and little of a WRITE's data.
	checksumBytes = 1024
)

// replyKey identifies a call. It has no port, because a client may reconnect from another one.
type replyKey struct {
	client               netip.Addr
	privileged           bool
	xid, prog, proc, uid uint32
	size                 int
	checksum             uint64
}

// cachedReply is a call in progress, or its results.
type cachedReply struct {
	key  replyKey
	done chan struct{}
	// Set before done is closed.
	results []byte // nil if they were not kept
	expires time.Time
}

// replyCache is the duplicate request cache. The RPC server bounds the calls in progress.
//
// If the cache is full, it evicts an expired reply, or else the oldest reply of the client that has
// the most. A busy client therefore cannot push out the replies of a quiet one.
type replyCache struct {
	seed  maphash.Seed
	limit int
	hits  atomic.Uint64

	mu      sync.Mutex
	entries map[replyKey]*cachedReply
	byAge   list.List // of the *cachedReply that have results, oldest first
	clients map[netip.Addr]*clientReplies
	bySize  clientHeap
}

func newReplyCache(limit int) *replyCache {
	return &replyCache{
		seed: maphash.MakeSeed(), limit: limit,
		entries: map[replyKey]*cachedReply{}, clients: map[netip.Addr]*clientReplies{},
	}
}

// clientReplies is one client's part of replyCache.byAge. It is never empty.
type clientReplies struct {
	queue []*list.Element
	index int // in the clientHeap
}

// clientHeap is a heap.Interface whose first client has the most replies.
type clientHeap []*clientReplies

func (h clientHeap) Len() int           { return len(h) }
func (h clientHeap) Less(i, j int) bool { return len(h[i].queue) > len(h[j].queue) }

func (h clientHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *clientHeap) Push(c any) {
	c.(*clientReplies).index = len(*h)
	*h = append(*h, c.(*clientReplies))
}

func (h *clientHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = slices.Delete(*h, len(*h)-1, len(*h))
	return last
}

// begin returns an entry if the caller must execute the call, and then call end. Otherwise it has
// written the reply or returns an error. It waits while the same call is in progress, because the
// original's reply may go to a connection that is gone.
func (rc *replyCache) begin(ctx context.Context, c *rpc.Call) (*cachedReply, error) {
	args := c.Args.Rest()
	key := replyKey{
		client: c.From.Addr(), privileged: c.From.Port() < 1024, xid: c.XID, prog: c.Prog, proc: c.Proc, uid: c.Cred.UID,
		size: len(args), checksum: maphash.Bytes(rc.seed, args[:min(len(args), checksumBytes)]),
	}
	for {
		e, isNew := rc.findOrAdd(key)
		if isNew {
			return e, nil
		}
		select {
		case <-e.done:
		case <-ctx.Done():
			return nil, rpc.ErrDrop
		}
		if e.results != nil {
			rc.hits.Add(1)
			c.Reply.Fixed(e.results)
			return nil, nil
		}
	}
}

func (rc *replyCache) findOrAdd(key replyKey) (e *cachedReply, isNew bool) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if e = rc.entries[key]; e != nil && (e.results == nil || time.Now().Before(e.expires)) {
		return e, false
	}
	e = &cachedReply{key: key, done: make(chan struct{})}
	rc.entries[key] = e
	return e, true
}

// end completes a call and, with keep set, caches its results.
func (rc *replyCache) end(e *cachedReply, c *rpc.Call, keep bool) {
	defer close(e.done)
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if !keep {
		delete(rc.entries, e.key)
		return
	}
	e.results, e.expires = slices.Clone(c.Reply.B[rpc.ReplyHeaderBytes:]), time.Now().Add(replyLifetime)
	client := rc.clients[e.key.client]
	if client == nil {
		client = new(clientReplies)
		rc.clients[e.key.client] = client
		heap.Push(&rc.bySize, client)
	}
	client.queue = append(client.queue, rc.byAge.PushBack(e))
	if heap.Fix(&rc.bySize, client.index); rc.byAge.Len() > rc.limit {
		rc.evictLocked()
	}
}

func (rc *replyCache) evictLocked() {
	client := rc.bySize[0]
	if oldest := rc.byAge.Front().Value.(*cachedReply); time.Now().After(oldest.expires) {
		client = rc.clients[oldest.key.client]
	}
	e := rc.byAge.Remove(client.queue[0]).(*cachedReply)
	if rc.entries[e.key] == e { // A new call may have replaced an expired reply.
		delete(rc.entries, e.key)
	}
	if client.queue[0], client.queue = nil, client.queue[1:]; len(client.queue) > 0 {
		heap.Fix(&rc.bySize, client.index)
		return
	}
	heap.Remove(&rc.bySize, client.index)
	delete(rc.clients, e.key.client)
}
