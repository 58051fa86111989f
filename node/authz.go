package node

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

// roles is a set of them.
type roles uint8

const (
	anybody  roles = 1 << cfs.RoleNone // with a certificate or without
	servers  roles = 1 << cfs.RoleStorage
	clients  roles = 1 << cfs.RoleClient
	admins   roles = 1 << cfs.RoleAdmin
	monitors roles = 1 << cfs.RoleMonitor
	gateways roles = 1 << cfs.RoleGateway

	dataRoles = servers | clients | gateways | admins // may read and write files
	everyone  = dataRoles | monitors
)

// permissions lists the roles that may send each wire operation. The services check what only the
// request's body shows: raftmeta the kind of a query or command operation and the session's key,
// and store the owner of a shard.
var permissions = map[wire.Op]roles{
	wire.OpHello:        anybody | everyone,
	wire.OpPing:         anybody | everyone,
	wire.OpEnrol:        anybody | everyone,
	wire.OpPutShard:     dataRoles,
	wire.OpGetShard:     dataRoles,
	wire.OpDeleteShards: dataRoles,
	wire.OpListShards:   servers | admins,
	wire.OpCommand:      dataRoles,
	wire.OpQuery:        everyone,
	wire.OpHeartbeat:    dataRoles,
	wire.OpStatus:       everyone,
	wire.OpRaft:         servers,
	wire.OpSnapshot:     servers,
	wire.OpAdmin:        admins | servers, // every verb; servers pass on what root on their machine asks for
	wire.OpInspect:      admins | servers | monitors,
	wire.OpReportShard:  dataRoles,
	wire.OpCheckState:   admins | servers,
	wire.OpWatch:        dataRoles,
	wire.OpWaitLock:     dataRoles,
	wire.OpTop:          admins | servers | monitors,
	wire.OpTrace:        admins | servers,
	wire.OpSlow:         dataRoles,
	wire.OpGateways:     gateways | admins | servers,
	wire.OpAccessKeys:   gateways | admins | servers,
	wire.OpBackup:       admins | servers,
	wire.OpVolumes:      admins | servers,
	wire.OpKeys:         everyone,
	wire.OpReplication:  admins | servers | monitors, // monitors only for the status
	wire.OpFetchState:   servers,
	wire.OpMonitor:      admins | servers,
	wire.OpSpace:        admins | servers,
	wire.OpUse:          admins | servers,
	wire.OpBench:        admins | servers,
	wire.OpRestripe:     servers,
}

// ofStrangers is what a server may still ask for whose number this one does not know: it may have been removed, or have
// joined a moment ago. What it is to the cluster the leader says, to its heartbeat and to its wish for a certificate.
var ofStrangers = map[wire.Op]bool{wire.OpHello: true, wire.OpPing: true, wire.OpEnrol: true, wire.OpStatus: true, wire.OpHeartbeat: true}

// ofVoters is what voters say to each other. One that was off while another joined hears of it from the leader alone, whom it may
// have to elect first: so it listens to a voter that it does not know while it follows no other. One that was removed has no key
// that is not revoked.
var ofVoters = map[wire.Op]bool{wire.OpRaft: true, wire.OpSnapshot: true}

// allow is permissions, with what is known of the peer itself besides: a key that was revoked is refused here for
// every request, however its connection came to be. A server's certificate counts as long as its number is in
// the map; one that has not caught up yet is why the refusal is not for good.
func (s *security) allow(p *wire.Peer, op wire.Op) error {
	if err := s.checkRevoked(p.Key); err != nil {
		return err
	}
	if p.Role == cfs.RoleStorage && !ofStrangers[op] && !s.n.raft.knows(p.Certified) && !(ofVoters[op] && s.n.raft.mayFollow(p.Certified)) {
		return cfs.Errorf(op.String(), cfs.Unavailable, "node %d is not in this server's cluster map: it was removed or has just joined", p.Certified)
	}
	return allow(p, op)
}

// allow is the one place where a peer's role is held against what it asks for. An operation of
// a newer version is for the service to refuse.
func allow(p *wire.Peer, op wire.Op) error {
	may, known := permissions[op]
	switch {
	case p.Grant != 0 && p.Levels.Max < cfs.LevelTenants:
		return cfs.Errorf(op.String(), cfs.Denied, "the certificate has a grant, which client version %s does not support: install a newer version", p.Version)
	case p.Grant != 0 && !confinedOps[op]:
		return cfs.Errorf(op.String(), cfs.Denied, "not permitted for a certificate with a grant")
	case may&(1<<p.Role) != 0 || !known && p.Role != cfs.RoleNone:
		return nil
	case p.Role == cfs.RoleNone:
		return cfs.Errorf(op.String(), cfs.Denied, "client certificate required: enrol with a token, or use a server's unix socket on that machine")
	}
	return cfs.Errorf(op.String(), cfs.Denied, "not permitted for a certificate with role %s", p.Role)
}
