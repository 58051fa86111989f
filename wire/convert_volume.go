package wire

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// quotaToPB returns nil for the zero quota, because older replicas reject the field.
func quotaToPB(q cfs.Quota) *wirepb.Quota {
	if q == (cfs.Quota{}) {
		return nil
	}
	return &wirepb.Quota{Bytes: q.Bytes, Inodes: q.Inodes}
}

func quotaFromPB(m *wirepb.Quota) cfs.Quota {
	return cfs.Quota{Bytes: m.GetBytes(), Inodes: m.GetInodes()}
}

func volumeToPB(v cfs.Volume) *wirepb.Volume {
	return &wirepb.Volume{
		Id: uint32(v.ID), Parent: uint32(v.Parent), Root: uint64(v.Root), Path: nameToPB(v.Path), State: uint32(v.State),
		Quota: quotaToPB(v.Quota), Bytes: v.Bytes, Inodes: v.Inodes, Snapshots: v.Snapshots, ScratchSince: v.ScratchSince, Inherits: v.Inherits,
	}
}

func (r *refusal) volume(m *wirepb.Volume) cfs.Volume {
	return cfs.Volume{
		ID: cfs.VolumeID(m.GetId()), Parent: cfs.VolumeID(m.GetParent()), Root: cfs.Ino(m.GetRoot()), Path: string(m.GetPath()),
		State: cfs.VolumeState(r.narrow8("volume state", m.GetState())),
		Quota: quotaFromPB(m.GetQuota()), Bytes: m.GetBytes(), Inodes: m.GetInodes(), Snapshots: m.GetSnapshots(), ScratchSince: m.GetScratchSince(), Inherits: m.GetInherits(),
	}
}

func snapshotToPB(s cfs.Snapshot) *wirepb.DirSnapshot {
	return &wirepb.DirSnapshot{
		Id: s.ID, Root: uint64(s.Root), Path: nameToPB(s.Path), Name: nameToPB(s.Name), Schedule: nameToPB(s.Schedule),
		CreatedNs: s.CreatedNS, HeldBytes: s.HeldBytes, OverdueNs: s.OverdueNS,
	}
}

func (r *refusal) snapshot(m *wirepb.DirSnapshot) cfs.Snapshot {
	return cfs.Snapshot{
		ID: m.GetId(), Root: cfs.Ino(m.GetRoot()), Path: string(m.GetPath()), Name: r.label("snapshot name", m.GetName()),
		Schedule: r.label("schedule name", m.GetSchedule()), CreatedNS: m.GetCreatedNs(), HeldBytes: m.GetHeldBytes(), OverdueNS: m.GetOverdueNs(),
	}
}

func scheduleToPB(s cfs.Schedule) *wirepb.Schedule {
	return &wirepb.Schedule{
		Dir: uint64(s.Dir), Path: nameToPB(s.Path), Name: nameToPB(s.Name), EveryNs: int64(s.Every), Keep: s.Keep, MountedLimitNs: int64(s.MountedLimit),
	}
}

func (r *refusal) schedule(m *wirepb.Schedule) cfs.Schedule {
	return cfs.Schedule{
		Dir: cfs.Ino(m.GetDir()), Path: string(m.GetPath()), Name: r.label("schedule name", m.GetName()),
		Every: time.Duration(m.GetEveryNs()), Keep: m.GetKeep(), MountedLimit: time.Duration(m.GetMountedLimitNs()),
	}
}

func backupToPB(b cfs.Backup) *wirepb.BackupRecord {
	return &wirepb.BackupRecord{
		Id: b.ID, Name: nameToPB(b.Name), State: uint32(b.State), Scheduled: b.Scheduled, CreatedNs: b.CreatedNS, HeldBytes: b.HeldBytes,
	}
}

func (r *refusal) backup(m *wirepb.BackupRecord) cfs.Backup {
	return cfs.Backup{
		ID: m.GetId(), Name: r.label("backup name", m.GetName()), State: cfs.BackupState(r.narrow8("backup state", m.GetState())),
		Scheduled: m.GetScheduled(), CreatedNS: m.GetCreatedNs(), HeldBytes: m.GetHeldBytes(),
	}
}
