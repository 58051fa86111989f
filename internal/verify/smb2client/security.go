package smb2client

import "context"

// SID is an encoded security identifier.
type SID string

// Well-known SIDs.
const (
	Everyone     SID = "\x01\x01\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00"
	CreatorOwner SID = "\x01\x01\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00"
	CreatorGroup SID = "\x01\x01\x00\x00\x00\x00\x00\x03\x01\x00\x00\x00"
)

// unixAuthority starts the SIDs S-1-22-1-N and S-1-22-2-N, which Samba maps to user or group N.
const unixAuthority = "\x01\x02\x00\x00\x00\x00\x00\x16"

// UnixUser returns a SID of a user. An account of the server also has one of its own.
func UnixUser(uid uint32) SID { return SID(pack(unixAuthority, uint32(1), uid)) }

// UnixGroup returns the SID of a group.
func UnixGroup(gid uint32) SID { return SID(pack(unixAuthority, uint32(2), gid)) }

// The parts of a security descriptor.
const ownerPart, groupPart, aclPart uint32 = 1, 2, 4

const (
	descriptorBytes uint32 = 20
	selfRelative    uint16 = 0x8000
	aclPresent      uint16 = 0x4
)

// Grant is an entry of a Windows ACL that allows some access.
type Grant struct {
	UID    uint32 // the user, unless SID is set
	SID    SID
	Access Access
	// Inheritable makes the entry apply to new files and directories too.
	Inheritable bool
}

// SetACL replaces the Windows ACL of a file that was opened with WriteACL.
func (f *File) SetACL(ctx context.Context, grants ...Grant) error {
	const inheritsNothing = 0x1000
	return f.setInfo(ctx, securityInfo, 0, aclPart, pack(uint16(1), selfRelative|aclPresent|inheritsNothing, zeros(12), descriptorBytes, encodeACL(grants...)))
}

func encodeACL(grants ...Grant) []byte {
	var entries []byte
	for _, g := range grants {
		var flags uint8
		if g.Inheritable {
			flags = 0x3
		}
		if g.SID == "" {
			g.SID = UnixUser(g.UID)
		}
		entries = pack(entries, zeros(1), flags, uint16(8+len(g.SID)), g.Access, string(g.SID))
	}
	return pack(uint16(2), uint16(8+len(entries)), uint16(len(grants)), zeros(2), entries)
}

// RewriteACL reads a file's Windows ACL and sets it again, as an editor does that changes nothing.
// It needs ReadACL and WriteACL.
func (f *File) RewriteACL(ctx context.Context) error {
	descriptor, err := f.descriptor(ctx, aclPart)
	if err != nil {
		return err
	}
	return f.setInfo(ctx, securityInfo, 0, aclPart, descriptor)
}

// Owner returns the owner of a file that was opened with ReadACL.
func (f *File) Owner(ctx context.Context) (SID, error) {
	descriptor, err := f.descriptor(ctx, ownerPart)
	if err != nil {
		return "", err
	}
	sid, err := section(descriptor, descriptorBytes, uint32(len(descriptor))-descriptorBytes)
	return SID(sid), err
}

// SetOwner changes the owner of a file that was opened with WriteOwner.
func (f *File) SetOwner(ctx context.Context, owner SID) error {
	return f.setSID(ctx, ownerPart, owner)
}

// SetGroup is like SetOwner, for the file's group.
func (f *File) SetGroup(ctx context.Context, group SID) error {
	return f.setSID(ctx, groupPart, group)
}

// setSID sets one part of a descriptor. That also has an ACL, which is not set: vfs_fruit of Samba
// 4.22 ignores a descriptor without entries.
func (f *File) setSID(ctx context.Context, part uint32, sid SID) error {
	return f.setInfo(ctx, securityInfo, 0, part, pack(uint16(1), selfRelative|aclPresent, descriptorBytes, descriptorBytes, zeros(4),
		descriptorBytes+uint32(len(sid)), string(sid), encodeACL(Grant{SID: sid, Access: ReadACL})))
}

func (f *File) descriptor(ctx context.Context, parts uint32) ([]byte, error) {
	const maxOutputBytes uint32 = 4096
	r := &request{command: cmdQueryInfo, body: pack(uint16(41), securityInfo, zeros(1), maxOutputBytes, zeros(8), parts, zeros(4), f.id, zeros(1))}
	if err := f.c.call(ctx, r); err != nil {
		return nil, err
	}
	return section(r.reply, uint32At(r.reply, headerBytes)>>16, uint32At(r.reply, headerBytes+4))
}
