package wire

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A lane is judged by TCP's acknowledgements, which an overloaded server still sends. It is silent
// while its bytes wait for one. It fails if it stays silent while another lane hears from the
// server, so a server that is dead on all lanes is left to the timeouts of calls and connections.

// lanePace says how often lanes are sampled, and after how many quiet samples they change state.
type lanePace struct {
	sample       time.Duration
	silent, down int
}

var (
	// quickPace is for Raft and the servers' heartbeats. Each direction of a link loses at most one
	// or two of Raft's heartbeats, and an election needs the time of five.
	quickPace = lanePace{25 * time.Millisecond, 3, 14}
	// sessionPace is for clients. A lease lasts a second beyond the heartbeat that should renew it.
	sessionPace = lanePace{50 * time.Millisecond, 4, 12}
	// bulkPace is for shards, which fill the queues of a link.
	bulkPace = lanePace{100 * time.Millisecond, 5, 12}
)

const (
	// laneProbePause separates two probes of a lane that is down, and laneIdlePause two of a lane
	// that this machine has no route to, or that the server has no connection left for.
	laneProbePause = time.Second
	laneIdlePause  = 10 * time.Second
	// laneProbeTimeout bounds a probe, with its connection.
	laneProbeTimeout = 2 * time.Second
	// laneProbeBytes exceeds a jumbo frame, because a link with a wrong MTU passes small packets.
	laneProbeBytes = 10 << 10
	// reportedFailures is the number of failed probes from which FailedPaths lists a lane.
	reportedFailures = 3
	// nudgeSamples is how long shard calls wait for replies before their lane is tested.
	nudgeSamples = 3
)

// errLaneFailed ends the calls of a lane that has failed.
var errLaneFailed = errors.New("the path is silent, but the server answers on another")

// useLocked notes a call, and sees to it that the lanes are watched.
func (p *Pool) useLocked(s *laneSet) {
	s.usedAt = time.Now()
	switch {
	case !s.watched && !p.closed && len(s.lanes) > 1:
		s.watched, s.sleeping = true, false
		p.watchedSets = append(p.watchedSets, s)
		go p.watchLanes(s)
	case s.sleeping:
		s.sleeping = false
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

// noteLate has a lane probed, because serial connections are not sampled.
func (p *Pool) noteLate(key string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.addrs[key].lane; l != nil && l.isNetwork() {
		l.late = true
		p.useLocked(l.set)
	}
}

// watchLanes samples the lanes while they have bytes or calls in flight, and otherwise only starts
// probes. It ends when the server has not been used for as long as idle connections last.
func (p *Pool) watchLanes(s *laneSet) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-s.wake:
			timer.Reset(quickPace.sample)
			continue
		case <-timer.C:
		}
		samples := p.sampleLanes(s)
		p.mu.Lock()
		pause := p.judgeLanesLocked(s, samples)
		p.startProbesLocked(s)
		unused := time.Since(s.usedAt) > 2*idleTimeout
		if unused {
			s.watched, s.sleeping = false, false
			p.watchedSets = slices.DeleteFunc(p.watchedSets, func(o *laneSet) bool { return o == s })
		}
		p.mu.Unlock()
		if unused {
			return
		}
		timer.Reset(pause)
	}
}

// laneSample is the state of a lane's sockets.
type laneSample struct {
	lane    *lane
	conns   []*Conn
	acked   uint64
	waiting bool // for an acknowledgement, or for its only connection
}

// sampleLanes makes its system calls without the pool's lock.
func (p *Pool) sampleLanes(s *laneSet) (samples []laneSample) {
	p.mu.Lock()
	for _, l := range s.lanes {
		if l.state == laneDown || len(s.route.Paths) == 0 { // A name alone is not worth sampling.
			continue
		}
		sample, dialing := laneSample{lane: l}, false
		for i := range l.conns.slots {
			slot := &l.conns.slots[i]
			if slot.alive() {
				sample.conns = append(sample.conns, slot.conn)
			}
			dialing = dialing || slot.dialing != nil
		}
		sample.waiting = dialing && len(sample.conns) == 0
		samples = append(samples, sample)
	}
	p.mu.Unlock()
	for i := range samples {
		for _, c := range samples[i].conns {
			t := trafficOf(c.nc)
			samples[i].acked += t.acked
			samples[i].waiting = samples[i].waiting || t.awaitsAck
		}
	}
	return samples
}

// judgeLanesLocked updates the states of the lanes, and returns the time until the next sample.
func (p *Pool) judgeLanesLocked(s *laneSet, samples []laneSample) time.Duration {
	pace := sessionPace
	switch {
	case s.bulk:
		pace = bulkPace
	case p.cfg.Hello.NodeID != 0:
		pace = quickPace
	}
	busy := false
	for _, sample := range samples {
		l := sample.lane
		if l.state == laneDown { // A dial has failed since the sample.
			continue
		}
		l.observe(sample, pace)
		heardElsewhere := slices.ContainsFunc(s.lanes, func(o *lane) bool { return o != l && o.heardAt.After(l.silentAt) })
		if l.state == laneSilent && l.quiet >= pace.down && heardElsewhere {
			p.failLaneLocked(l, errLaneFailed)
		}
		awaitsShards := s.bulk && l.load() > 0
		busy = busy || sample.waiting || awaitsShards
		if awaitsShards && l.starved >= nudgeSamples && len(sample.conns) > 0 {
			// The requests were acknowledged, so nothing would notice a cut. The server ignores this.
			l.starved = 0
			go sample.conns[0].sendCancel(math.MaxUint64)
		}
	}
	// A busy pool does not sleep, or each call would have to wake it.
	inUse := len(samples) > 0 && time.Since(s.usedAt) < pace.sample
	if s.sleeping = !busy && !inUse && len(s.route.Paths) > 0; busy || inUse {
		return pace.sample
	}
	return laneProbePause
}

// observe applies a sample to a lane that is not down.
func (l *lane) observe(sample laneSample, pace lanePace) {
	progress := sample.acked > l.acked
	l.acked = sample.acked
	switch {
	case progress:
		l.markUp()
		l.starved = 0
	case sample.waiting:
		l.quiet++
		if l.quiet >= pace.silent && l.state == laneUp {
			l.state, l.silentAt = laneSilent, time.Now()
		}
	case l.state == laneSilent: // The connections that waited have timed out.
		l.state, l.quiet = laneDown, 0
	default:
		l.quiet = 0
		l.starved++
	}
}

// startProbesLocked probes the lanes whose state is needed and unknown.
func (p *Pool) startProbesLocked(s *laneSet) {
	main, standby := s.main(), s.firstUp(false)
	var silentAt time.Time
	for _, l := range s.lanes {
		if l.state == laneSilent && l.silentAt.After(silentAt) {
			silentAt = l.silentAt
		}
	}
	for _, l := range s.lanes {
		// A server keeps all its paths connected, so that it can report those that fail.
		keep := !s.bulk && l.isNetwork() && (l == standby || p.cfg.Hello.NodeID != 0)
		slot := l.connected()
		if keep && slot != nil {
			slot.used = true
		}
		due := !time.Now().Before(l.probeAt)
		needed := due
		switch isName := l != main && !l.isNetwork(); {
		case l.probing, l.state == laneSilent, isName && main.state == laneUp:
			needed = false
		case l.state == laneDown:
		case l.heardAt.Before(silentAt): // Only its answer can condemn the silent lane.
			needed = l.probedAt.Before(silentAt) || due
		default:
			needed = due && (l.late || keep && slot == nil)
		}
		if needed {
			l.probing, l.late, l.probedAt = true, false, time.Now()
			go p.probe(l)
		}
	}
	s.noteSettled()
}

// noteSettled closes s.settled once no probe is running.
func (s *laneSet) noteSettled() {
	if !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.probing }) {
		s.settle()
	}
}

func (s *laneSet) settle() {
	if !s.isSettled() {
		close(s.settled)
	}
}

func (s *laneSet) isSettled() bool {
	select {
	case <-s.settled:
		return true
	default:
		return false
	}
}

// probe pings the server through one lane.
func (p *Pool) probe(l *lane) {
	unrouted := l.isNetwork() && !l.path.Network.Contains(sourceAddr(p.cfg.Network, l.path.Addr))
	var err error
	if !unrouted {
		err = p.ping(l)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	defer l.set.noteSettled()
	l.probing, l.unrouted = false, unrouted
	l.probeAt = time.Now().Add(laneProbePause)
	_, answered := errors.AsType[*RemoteError](err)
	switch {
	case err == nil && !unrouted:
		l.markUp()
	case answered, unrouted && !l.worked:
		l.probeAt = time.Now().Add(laneIdlePause)
	case unrouted && l.state != laneDown:
		p.failLaneLocked(l, errLaneFailed)
	case l.state == laneDown && l.set.otherUp(l):
		l.failures++
		mayHaveMoved := l.isNetwork() && l.failures >= reportedFailures
		if mayHaveMoved && time.Since(l.set.refreshedAt) >= locatePause {
			l.set.refreshedAt = time.Now()
			go p.refreshRoute(l.set)
		}
	}
}

func (p *Pool) ping(l *lane) error {
	ctx, cancel := context.WithTimeout(p.ctx, laneProbeTimeout)
	defer cancel()
	p.mu.Lock()
	slot, padding := l.connected(), &wirepb.PutShard{}
	if slot == nil {
		slot = &l.conns.slots[0]
		// A full server must not evict a client for the sake of another one's standby.
		slot.optional = p.cfg.Hello.NodeID == 0 && !l.set.bulk && l.set.otherUp(l)
	}
	if l.state == laneDown {
		padding.Crcs = make([]byte, laneProbeBytes)
	}
	p.mu.Unlock()
	c, err := p.conn(ctx, l.key, slot)
	if err != nil {
		return err
	}
	if c.via != "" {
		return cfs.Errorf("", cfs.Unavailable, "the connection is relayed")
	}
	_, err = c.Call(ctx, OpPing, padding, nil, nil, nil)
	return err
}
