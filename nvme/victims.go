package nvme

// victimBuckets is the number of ranges into which a victimQueue divides the reclaimable part of a
// segment.
const victimBuckets = 64

// candidate is a segment that the cleaner could empty.
type candidate struct {
	sealedSeq uint64
	seg       int32
	gain      uint32 // blocks that cleaning it would reclaim
}

// older orders candidates by age.
func (c candidate) older(o candidate) bool {
	return c.sealedSeq < o.sealedSeq || c.sealedSeq == o.sealedSeq && c.seg < o.seg
}

// victimQueue finds the segment that is most worth cleaning without visiting all of them.
//
// A segment's score grows with its gain and its age. All ages change with every new segment, so no
// single order lasts. But among segments with about the same gain, the oldest always wins. The
// queue therefore keeps a heap by age for each range of gains, and compares only their roots.
type victimQueue struct {
	dataBlocks uint32 // of a segment
	buckets    [victimBuckets][]candidate
	positions  []queuePosition // by segment
}

// queuePosition locates a segment in a victimQueue.
type queuePosition struct {
	index  int32
	bucket uint8
	queued bool
}

func newVictimQueue(segments int, dataBlocks uint32) victimQueue {
	return victimQueue{dataBlocks: dataBlocks, positions: make([]queuePosition, segments)}
}

// worthCleaning reports whether a gain is at least leastWin of a segment.
func (q *victimQueue) worthCleaning(gain uint32) bool {
	return float64(gain) >= leastWin*float64(q.dataBlocks)
}

// score returns the benefit of cleaning a segment divided by its cost, or 0 if the gain is too low.
func (q *victimQueue) score(gain uint32, age uint64) float64 {
	if !q.worthCleaning(gain) {
		return 0
	}
	part := float64(gain) / float64(q.dataBlocks)
	return part * float64(1+age) / (2 - part)
}

// best returns the segment to clean next and its score, or none.
func (q *victimQueue) best(lastSeq uint64) (seg int, score float64) {
	seg = none
	for _, heap := range &q.buckets {
		if len(heap) == 0 {
			continue
		}
		if s := q.score(heap[0].gain, lastSeq-heap[0].sealedSeq); s > score {
			seg, score = int(heap[0].seg), s
		}
	}
	return seg, score
}

// update adds, moves or removes a segment according to its gain.
func (q *victimQueue) update(c candidate) {
	at, wanted := q.positions[c.seg], q.worthCleaning(c.gain)
	bucket := uint8(min(c.gain*victimBuckets/q.dataBlocks, victimBuckets-1))
	if at.queued {
		heap := q.buckets[at.bucket]
		if wanted && bucket == at.bucket {
			q.sift(bucket, int(at.index), c)
			return
		}
		last := len(heap) - 1
		q.buckets[at.bucket] = heap[:last]
		q.positions[c.seg].queued = false
		if int(at.index) < last {
			q.sift(at.bucket, int(at.index), heap[last])
		}
		// Segments pass through all buckets, so each would otherwise keep its peak size.
		if heap = heap[:last]; cap(heap) > 4*len(heap)+victimBuckets {
			q.buckets[at.bucket] = fitted(heap)
		}
	}
	if wanted {
		q.buckets[bucket] = append(q.buckets[bucket], c)
		q.sift(bucket, len(q.buckets[bucket])-1, c)
	}
}

// sift stores c in a bucket whose element i is vacant, and restores the heap order.
func (q *victimQueue) sift(bucket uint8, i int, c candidate) {
	heap := q.buckets[bucket]
	store := func(i int, c candidate) {
		heap[i] = c
		q.positions[c.seg] = queuePosition{index: int32(i), bucket: bucket, queued: true}
	}
	for i > 0 && c.older(heap[(i-1)/2]) {
		store(i, heap[(i-1)/2])
		i = (i - 1) / 2
	}
	for child := 2*i + 1; child < len(heap); child = 2*i + 1 {
		if child+1 < len(heap) && heap[child+1].older(heap[child]) {
			child++
		}
		if !heap[child].older(c) {
			break
		}
		store(i, heap[child])
		i = child
	}
	store(i, c)
}
