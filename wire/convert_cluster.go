package wire

import (
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// MaxSlots bounds the slots of a placement group: no geometry has more.
const MaxSlots = 255

// maxAddr bounds a node's address, in bytes.
const maxAddr = 300

// NodeToPB is the node as a message.
func NodeToPB(n cfs.Node) *wirepb.Node {
	return &wirepb.Node{Id: uint32(n.ID), Addr: validUTF8(n.Addr), State: uint32(n.State), Voter: n.Voter, Learner: n.Learner, Domain: validUTF8(n.Domain),
		MaintenanceUntilNs: n.MaintenanceUntilNS}
}

// NodeFromPB checks a message and is the node in it.
func NodeFromPB(m *wirepb.Node) (cfs.Node, error) {
	r := refusal{op: "decode node"}
	n := r.node(m)
	return n, r.err
}

func (r *refusal) node(m *wirepb.Node) cfs.Node {
	r.check(m.GetId() != 0, "invalid node id 0")
	r.check(len(m.GetAddr()) <= maxAddr, "address of %d bytes exceeds the limit of %d", len(m.GetAddr()), maxAddr)
	r.check(len(m.GetDomain()) <= cfs.MaxDomain, "failure domain of %d bytes exceeds the limit of %d", len(m.GetDomain()), cfs.MaxDomain)
	return cfs.Node{ID: cfs.NodeID(r.narrow16("node id", m.GetId())), Addr: m.GetAddr(), State: r.state(m.GetState()), Voter: m.GetVoter(), Learner: m.GetLearner(), Domain: m.GetDomain(),
		MaintenanceUntilNS: m.GetMaintenanceUntilNs()}
}

// state takes 0 for one that is not known.
func (r *refusal) state(v uint32) cfs.State {
	r.check(v <= uint32(cfs.StateOut), "unknown state %d", v)
	return cfs.State(v)
}

// DeviceToPB is the device as a message.
func DeviceToPB(d cfs.Device) *wirepb.Device {
	m := &wirepb.Device{Id: uint32(d.ID), State: uint32(d.State), Capacity: d.Capacity, Used: d.Used, FeedPos: d.FeedPos, Draining: d.Draining, Full: d.Full}
	if d.UUID != (cfs.UUID{}) {
		m.Uuid = d.UUID[:]
	}
	return m
}

// DeviceFromPB checks a message and is the device in it.
func DeviceFromPB(m *wirepb.Device) (cfs.Device, error) {
	r := refusal{op: "decode device"}
	d := r.device(m)
	return d, r.err
}

func (r *refusal) device(m *wirepb.Device) cfs.Device {
	d := cfs.Device{ID: cfs.DeviceID(m.GetId()), State: r.state(m.GetState()), Capacity: m.GetCapacity(), Used: m.GetUsed(), FeedPos: m.GetFeedPos(),
		Draining: m.GetDraining(), Full: m.GetFull()}
	r.check(d.ID.Node() != 0, "invalid device ID %v", d.ID)
	r.check(len(m.GetUuid()) == 0 || len(m.GetUuid()) == len(d.UUID), "invalid uuid length %d", len(m.GetUuid()))
	copy(d.UUID[:], m.GetUuid())
	return d
}

func groupToPB(g cfs.PG) *wirepb.PG {
	var salt []byte
	if g.Salt != [len(g.Salt)]byte{} {
		salt = g.Salt[:]
	}
	return &wirepb.PG{
		Key: uint32(g.Key), Salt: salt,
		Id: uint32(g.ID), K: uint32(g.Geometry.K), M: uint32(g.Geometry.M), Epoch: uint32(g.Epoch), Writable: g.Writable,
		Slots: list(g.Slots, func(s cfs.Slot) *wirepb.Slot {
			return &wirepb.Slot{Device: uint32(s.Device), Filling: s.Filling, Source: uint32(s.Source)}
		}),
	}
}

func (r *refusal) group(m *wirepb.PG) cfs.PG {
	g := cfs.PG{
		ID: cfs.PGID(m.GetId()), Geometry: cfs.Geometry{K: r.narrow8("data shards", m.GetK()), M: r.narrow8("parity shards", m.GetM())},
		Epoch: cfs.Epoch(m.GetEpoch()), Writable: m.GetWritable(), Key: cfs.KeyID(m.GetKey()),
	}
	r.check(len(m.GetSalt()) == 0 || len(m.GetSalt()) == len(g.Salt), "group %d: invalid salt length %d", g.ID, len(m.GetSalt()))
	copy(g.Salt[:], m.GetSalt())
	r.check(g.Geometry.K > 0 && g.Geometry.Total() <= MaxSlots && len(m.GetSlots()) == g.Geometry.Total(), "group %d: invalid geometry %v with %d slots", g.ID, g.Geometry, len(m.GetSlots()))
	g.Slots = list(m.GetSlots(), func(s *wirepb.Slot) cfs.Slot {
		return cfs.Slot{Device: cfs.DeviceID(s.GetDevice()), Filling: s.GetFilling(), Source: cfs.DeviceID(s.GetSource())}
	})
	return g
}

// MapToPB is the map as a message.
func MapToPB(m *cfs.Map) *wirepb.Map {
	var identity []byte
	if m.Identity != (cfs.UUID{}) {
		identity = m.Identity[:]
	}
	return &wirepb.Map{
		Identity: identity, Settings: settingsToPB(m.Settings),
		DataKey: uint32(m.Encryption.Key), FirstWritableGroup: uint32(m.Encryption.FirstGroup), RotationReserveBytes: m.Encryption.ReserveBytes,
		VolumesVersion: m.Volumes.Version, Quotas: m.Volumes.Quotas, AccessVersion: m.Access.Version, UnlistedRevoked: m.Access.Revoked,
		OwnerQuotas: m.Volumes.OwnerQuotas, Confinement: confinementToPB(m.Confinement),
		ClusterId: validUTF8(m.ClusterID), Version: m.Version,
		Nodes: list(m.Nodes, NodeToPB), Devices: list(m.Devices, DeviceToPB), Groups: list(m.Groups, groupToPB),
		Jobs: list(m.Jobs, jobToPB), TlsOff: m.TLSOff, Revoked: list(m.Revoked, nameToPB), Ca: nameToPB(m.CA), Level: uint32(m.Level),
	}
}

// StatusMapToPB returns the map of a status reply. A brief one has no devices, groups or jobs.
func StatusMapToPB(m *cfs.Map, brief bool) *wirepb.Map {
	part := *m
	if brief {
		part.Devices, part.Groups, part.Jobs = nil, nil, nil
	}
	return MapToPB(&part)
}

// MapFromPB checks a message and is the map in it.
func MapFromPB(m *wirepb.Map) (*cfs.Map, error) {
	r := refusal{op: "decode map"}
	out := r.clusterMap(m)
	if r.err != nil {
		return nil, r.err
	}
	return out, nil
}

func (r *refusal) clusterMap(m *wirepb.Map) *cfs.Map {
	r.check(len(m.GetNodes()) <= math.MaxUint16, "too many nodes: %d", len(m.GetNodes()))
	r.check(len(m.GetClusterId()) <= maxHelloName, "invalid cluster id length %d", len(m.GetClusterId()))
	var identity cfs.UUID
	r.check(len(m.GetIdentity()) == 0 || len(m.GetIdentity()) == len(identity), "invalid cluster identity length %d", len(m.GetIdentity()))
	copy(identity[:], m.GetIdentity())
	return &cfs.Map{
		Identity: identity, Settings: r.settings(m.GetSettings()),
		Encryption:  cfs.Encryption{Key: cfs.KeyID(m.GetDataKey()), FirstGroup: cfs.PGID(m.GetFirstWritableGroup()), ReserveBytes: m.GetRotationReserveBytes()},
		Volumes:     cfs.VolumeSummary{Version: m.GetVolumesVersion(), Quotas: m.GetQuotas(), OwnerQuotas: m.GetOwnerQuotas()},
		Confinement: r.confinement(m.GetConfinement()),
		Access:      cfs.AccessSummary{Version: m.GetAccessVersion(), Revoked: m.GetUnlistedRevoked()},
		ClusterID:   m.GetClusterId(), Version: m.GetVersion(), Level: levelFromPB(m.GetLevel()),
		Nodes: list(m.GetNodes(), r.node), Devices: list(m.GetDevices(), r.device), Groups: list(m.GetGroups(), r.group),
		Jobs: list(m.GetJobs(), r.job), TLSOff: m.GetTlsOff(), CA: r.label("fingerprint", m.GetCa()), Revoked: list(m.GetRevoked(), func(b []byte) string { return r.label("key", b) }),
	}
}

// settingsToPB returns nil for zero settings, because older replicas reject the field.
func settingsToPB(s cfs.Settings) *wirepb.Settings {
	if s == (cfs.Settings{}) {
		return nil
	}
	return &wirepb.Settings{
		Redundancy: uint32(s.Redundancy), AutoRedundancy: s.AutoRedundancy, ReclaimHeld: s.ReclaimHeld, Recoveries: s.Recoveries,
		Replicated: s.Replicated, Site: uint32(s.Site), ReadOnly: s.ReadOnly, BufferSharedWrites: s.BufferSharedWrites,
	}
}

func (r *refusal) settings(m *wirepb.Settings) cfs.Settings {
	return cfs.Settings{
		Redundancy: cfs.Redundancy(r.narrow8("redundancy", m.GetRedundancy())), AutoRedundancy: m.GetAutoRedundancy(),
		ReclaimHeld: m.GetReclaimHeld(), Recoveries: m.GetRecoveries(), BufferSharedWrites: m.GetBufferSharedWrites(),
		Replicated: m.GetReplicated(), Site: r.narrow8("site", m.GetSite()), ReadOnly: m.GetReadOnly(),
	}
}

// levelFromPB decodes a feature level. Release 641886e sends none.
func levelFromPB(level uint32) cfs.Level { return max(cfs.LevelBase, cfs.Level(level)) }

func jobToPB(j cfs.Job) *wirepb.Job {
	return &wirepb.Job{
		Device: uint32(j.Device), Kind: uint32(j.Kind), State: uint32(j.State), RateBytes: j.RateBytes,
		DoneBytes: j.DoneBytes, TotalBytes: j.TotalBytes, StartedNs: j.StartedNS, ChangedNs: j.ChangedNS,
		ReserveFreeBytes: j.Reserve.FreeBytes, ReserveCapacityBytes: j.Reserve.CapacityBytes, ReserveExcessBytes: j.Reserve.ExcessBytes,
	}
}

func (r *refusal) job(m *wirepb.Job) cfs.Job {
	r.check(cfs.DeviceID(m.GetDevice()).Node() != 0, "job for invalid device %v", cfs.DeviceID(m.GetDevice()))
	r.check(m.GetKind() >= uint32(cfs.JobRebuild) && m.GetKind() <= uint32(cfs.JobRebalance), "unknown job kind %d", m.GetKind())
	r.check(m.GetState() >= uint32(cfs.JobRunning) && m.GetState() <= uint32(cfs.JobCancelled), "unknown job state %d", m.GetState())
	return cfs.Job{
		Device: cfs.DeviceID(m.GetDevice()), Kind: cfs.JobKind(m.GetKind()), State: cfs.JobState(m.GetState()), RateBytes: m.GetRateBytes(),
		DoneBytes: m.GetDoneBytes(), TotalBytes: m.GetTotalBytes(), StartedNS: m.GetStartedNs(), ChangedNS: m.GetChangedNs(),
		Reserve: cfs.Reserve{FreeBytes: m.GetReserveFreeBytes(), CapacityBytes: m.GetReserveCapacityBytes(), ExcessBytes: m.GetReserveExcessBytes()},
	}
}

// ShardKeyToPB names a shard of a stripe.
func ShardKeyToPB(s cfs.StripeID, shard uint8) *wirepb.ShardKey {
	return &wirepb.ShardKey{StripeSession: uint64(s.Session), StripeCounter: s.Counter, Shard: uint32(shard)}
}

// ShardKeyFromPB checks a shard's name and is its stripe and number.
func ShardKeyFromPB(m *wirepb.ShardKey) (cfs.StripeID, uint8, error) {
	r := refusal{op: "decode shard key"}
	r.check(m != nil, "missing key")
	s := cfs.StripeID{Session: cfs.SessionID(m.GetStripeSession()), Counter: m.GetStripeCounter()}
	shard := r.narrow8("shard", m.GetShard())
	return s, shard, r.err
}
