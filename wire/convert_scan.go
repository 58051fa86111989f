package wire

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func versionToPB(v cfs.Version) *wirepb.Version {
	if v == (cfs.Version{}) {
		return nil
	}
	return &wirepb.Version{
		Time: v.Time, Site: uint32(v.Site), Repairs: uint32(v.Repairs), RepairSite: uint32(v.RepairSite), Seen0: v.Seen[0], Seen1: v.Seen[1],
	}
}

func (r *refusal) version(m *wirepb.Version) cfs.Version {
	return cfs.Version{
		Time: m.GetTime(), Site: r.narrow8("site", m.GetSite()), Repairs: r.narrow8("repair count", m.GetRepairs()),
		RepairSite: r.narrow8("site", m.GetRepairSite()), Seen: [2]uint64{m.GetSeen0(), m.GetSeen1()},
	}
}

func scannedToPB(n cfs.ScannedInode) *wirepb.ScannedInode {
	return &wirepb.ScannedInode{
		Attr: AttrToPB(&n.Attr), Born: n.Born, Target: nameToPB(n.Target),
		Content: versionToPB(n.Versions.Content), Permissions: versionToPB(n.Versions.Permissions), Times: versionToPB(n.Versions.Times),
		Links: list(n.Links, func(l cfs.Link) *wirepb.Link {
			return &wirepb.Link{Dir: uint64(l.Dir), Name: nameToPB(l.Name), Id: l.ID, Version: versionToPB(l.Version)}
		}),
		Xattrs: list(n.Xattrs, func(x cfs.Xattr) *wirepb.Xattr { return &wirepb.Xattr{Name: nameToPB(x.Name), Value: x.Value} }),
	}
}

func (r *refusal) scanned(m *wirepb.ScannedInode) cfs.ScannedInode {
	return cfs.ScannedInode{
		Attr: AttrFromPB(m.GetAttr()), Born: m.GetBorn(), Target: string(m.GetTarget()),
		Versions: cfs.Versions{Content: r.version(m.GetContent()), Permissions: r.version(m.GetPermissions()), Times: r.version(m.GetTimes())},
		Links: list(m.GetLinks(), func(l *wirepb.Link) cfs.Link {
			return cfs.Link{Dir: cfs.Ino(l.GetDir()), Name: r.label("link name", l.GetName()), ID: l.GetId(), Version: r.version(l.GetVersion())}
		}),
		Xattrs: list(m.GetXattrs(), func(x *wirepb.Xattr) cfs.Xattr {
			return cfs.Xattr{Name: r.label("attribute name", x.GetName()), Value: some(x.GetValue())}
		}),
	}
}

func extentRowToPB(x cfs.ExtentRow) *wirepb.ExtentRow {
	return &wirepb.ExtentRow{Ino: uint64(x.Ino), Map: x.Map, Extent: extentToPB(x.Extent)}
}

func (r *refusal) extentRow(m *wirepb.ExtentRow) cfs.ExtentRow {
	return cfs.ExtentRow{Ino: cfs.Ino(m.GetIno()), Map: m.GetMap(), Extent: r.extent(m.GetExtent())}
}

func mixedRowToPB(row cfs.MixedRow) *wirepb.MixedRow {
	return &wirepb.MixedRow{Row: extentRowToPB(row.ExtentRow), Volume: uint32(row.Volume)}
}

func (r *refusal) mixedRow(m *wirepb.MixedRow) cfs.MixedRow {
	return cfs.MixedRow{ExtentRow: r.extentRow(m.GetRow()), Volume: cfs.VolumeID(m.GetVolume())}
}
