package repl

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
)

// acl returns the stored form of an ACL with the mode 0640. Without a named user, it has only the
// three entries that the mode implies.
func acl(namedUser bool) []byte {
	const noID = math.MaxUint32
	entries := [][3]uint32{{0x01, 6, noID}, {0x04, 4, noID}, {0x20, 0, noID}} // tag, permissions, ID
	if namedUser {
		entries = [][3]uint32{entries[0], {0x02, 4, 1000}, entries[1], {0x10, 4, noID}, entries[2]}
	}
	b := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range entries {
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, e[0]|e[1]<<16), e[2])
	}
	return b
}

func validFile() *Inode {
	v := cfs.Version{Time: 9, Site: 1, Seen: [2]uint64{3, 9}}
	return &Inode{
		Ino: cfs.MakeIno(1, 0, 7), Birth: &Birth{Type: cfs.ModeRegular},
		Links:       []Link{{Place: Place{cfs.RootIno, "f"}, Version: v}, {ID: 8, Version: v}},
		Content:     &Content{Version: v, Whole: true, Cut: NoCut, Size: 9, Extents: sampleExtents(), Digest: []byte("digest")},
		Permissions: &Permissions{Version: v, Mode: 0o640, AccessACL: acl(true)},
		Times:       &Times{Version: v},
		Xattrs:      []Xattr{{Name: "user.a", Version: v, Value: []byte("a")}},
	}
}

func validDir() *Inode {
	n := validFile()
	n.Birth.Type, n.Links, n.Content = cfs.ModeDir, n.Links[:1], &Content{Whole: true}
	n.Permissions.DefaultACL, n.Xattrs = acl(false), []Xattr{{Name: VolumeXattr}}
	return n
}

func validSymlink() *Inode {
	n := validFile()
	n.Birth, n.Content = &Birth{Type: cfs.ModeSymlink, Target: "t"}, &Content{Whole: true}
	n.Permissions.AccessACL = nil
	return n
}

func validRoot() *Inode {
	n := validDir()
	n.Ino, n.Links, n.Xattrs = cfs.RootIno, nil, nil
	return n
}

func validEdit() *Inode {
	return &Inode{Ino: 7, Content: &Content{Cut: 1, Size: 9, Extents: sampleExtents()}}
}

func TestValidInodes(t *testing.T) {
	limits := validFile()
	limits.Ino = cfs.MakeIno(1, 0, cfs.MaxInoCounter/2)
	limits.Links[0].Name = strings.Repeat("\xff", cfs.MaxName)
	limits.Times.Version.Time = math.MaxInt64
	limits.Xattrs[0].Value = make([]byte, cfs.MaxXattrValue)
	limits.Content.Size = cfs.MaxFileSize
	limits.Content.Extents = slices.Repeat([]cfs.Extent{{Off: cfs.MaxFileSize - 1, Len: 1}}, cfs.MaxCommandExtents)
	for i, n := range []*Inode{
		validFile(), validDir(), validSymlink(), validRoot(), validEdit(), limits,
		{Ino: 7, Links: []Link{{}}}, {Ino: cfs.RootIno, Times: &Times{}},
	} {
		if err := n.Validate(); err != nil {
			t.Errorf("inode %d of the list: %v", i, err)
		}
	}
}

func TestInvalidInodes(t *testing.T) {
	const inline, stripe = 0, 1 // in sampleExtents
	tooLong := make([]byte, cfs.MaxXattrValue+1)
	for _, group := range []struct {
		base    func() *Inode
		want    string
		changes map[string]func(*Inode)
	}{
		{validFile, "invalid number", map[string]func(*Inode){
			"zero":       func(n *Inode) { n.Ino = 0 },
			"third site": func(n *Inode) { n.Ino = cfs.MakeIno(2, 0, 7) },
			"partition":  func(n *Inode) { n.Ino = cfs.MakeIno(0, 1, 7) },
			"snapshot":   func(n *Inode) { n.Ino = n.Ino.InSnapshot(1) },
			"upper half": func(n *Inode) { n.Ino = cfs.MaxInoCounter/2 + 1 },
		}},
		{validFile, "unknown site", map[string]func(*Inode){
			"link":        func(n *Inode) { n.Links[1].Version.Site = 2 },
			"content":     func(n *Inode) { n.Content.Version.Site = 2 },
			"permissions": func(n *Inode) { n.Permissions.Version.Site = 2 },
			"times":       func(n *Inode) { n.Times.Version.RepairSite = 2 },
			"xattr":       func(n *Inode) { n.Xattrs[0].Version.Site = 2 },
		}},
		{validFile, "out of range", map[string]func(*Inode){
			"time": func(n *Inode) { n.Times.Version.Time = math.MaxInt64 + 1 },
			"seen": func(n *Inode) { n.Content.Version.Seen[0] = math.MaxUint64 },
		}},
		{validFile, "register is missing", map[string]func(*Inode){
			"content":     func(n *Inode) { n.Content = nil },
			"edit":        func(n *Inode) { n.Content.Whole = false },
			"permissions": func(n *Inode) { n.Permissions = nil },
			"times":       func(n *Inode) { n.Times = nil },
		}},
		{validRoot, "the root", map[string]func(*Inode){
			"link": func(n *Inode) { n.Links = []Link{{}} },
			"file": func(n *Inode) { n.Birth.Type, n.Permissions.DefaultACL = cfs.ModeRegular, nil },
			"edit": func(n *Inode) { n.Birth, n.Content = nil, validEdit().Content },
		}},
		{validDir, "invalid link", map[string]func(*Inode){
			"ID":           func(n *Inode) { n.Links[0].ID = math.MaxUint64 },
			"no directory": func(n *Inode) { n.Links[0].Dir = 0 },
			"own parent":   func(n *Inode) { n.Links[0].Dir = n.Ino },
			"no name":      func(n *Inode) { n.Links[0].Name = "" },
			"dots":         func(n *Inode) { n.Links[0].Name = ".." },
			"slash":        func(n *Inode) { n.Links[0].Name = "a/b" },
			"NUL":          func(n *Inode) { n.Links[0].Name = "a\x00" },
			"long name":    func(n *Inode) { n.Links[0].Name = strings.Repeat("n", cfs.MaxName+1) },
		}},
		{validDir, "invalid extended attribute", map[string]func(*Inode){
			"namespace":      func(n *Inode) { n.Xattrs[0].Name = "\x1b[2J" },
			"ACL":            func(n *Inode) { n.Xattrs[0].Name = cfs.XattrACLAccess },
			"capability":     func(n *Inode) { n.Xattrs[0].Name = perm.CapabilityXattr },
			"digest":         func(n *Inode) { n.Xattrs[0].Name = cfs.XattrDigest },
			"long value":     func(n *Inode) { n.Xattrs[0] = Xattr{Name: "user.a", Value: tooLong} },
			"volume's value": func(n *Inode) { n.Xattrs[0].Value = []byte{2} },
			"root as volume": func(n *Inode) { n.Ino, n.Links = cfs.RootIno, nil },
		}},
		{validEdit, "invalid content", map[string]func(*Inode){
			"size":            func(n *Inode) { n.Content.Size = cfs.MaxFileSize + 1 },
			"cut":             func(n *Inode) { n.Content.Cut = n.Content.Size + 1 },
			"omitted edit":    func(n *Inode) { n.Content.Omitted = true },
			"digest of edit":  func(n *Inode) { n.Content.Digest = []byte{1} },
			"long digest":     func(n *Inode) { n.Content.Whole, n.Content.Digest = true, tooLong },
			"empty extent":    func(n *Inode) { n.Content.Extents = []cfs.Extent{{}} },
			"end wraps":       func(n *Inode) { n.Content.Extents = []cfs.Extent{{Off: 2, Len: math.MaxUint64}} },
			"offset":          func(n *Inode) { n.Content.Extents[inline].Off = math.MaxUint64 },
			"kind":            func(n *Inode) { n.Content.Extents[inline].Kind = cfs.ExtentUnwritten + 1 },
			"inline length":   func(n *Inode) { n.Content.Extents[inline].Len++ },
			"beyond a stripe": func(n *Inode) { n.Content.Extents[stripe].StripeOff++ },
			"huge stripe":     func(n *Inode) { n.Content.Extents[stripe].StripeLen = math.MaxUint32 },
			"many extents":    func(n *Inode) { n.Content.Extents = slices.Repeat([]cfs.Extent{{Len: 1}}, cfs.MaxCommandExtents+1) },
			"long inline": func(n *Inode) {
				n.Content.Extents[inline].Len, n.Content.Extents[inline].Inline = cfs.MaxInline+1, tooLong[:cfs.MaxInline+1]
			},
		}},
		{validDir, "invalid permissions", map[string]func(*Inode){
			"type bits":       func(n *Inode) { n.Permissions.Mode |= cfs.ModeDir },
			"mode of the ACL": func(n *Inode) { n.Permissions.Mode = 0o644 },
			"trivial ACL":     func(n *Inode) { n.Permissions.AccessACL = acl(false) },
			"truncated ACL":   func(n *Inode) { n.Permissions.AccessACL = acl(true)[:13] },
			"empty ACL":       func(n *Inode) { n.Permissions.DefaultACL = acl(true)[:4] },
			"owner with ID":   func(n *Inode) { n.Permissions.DefaultACL[8] = 0 },
			"long capability": func(n *Inode) { n.Permissions.Capability = tooLong },
		}},
		{validFile, "invalid type", map[string]func(*Inode){
			"unknown":        func(n *Inode) { n.Birth.Type = cfs.ModeType },
			"FIFO with data": func(n *Inode) { n.Birth.Type = cfs.ModeFIFO },
			"target":         func(n *Inode) { n.Birth.Target = "t" },
			"default ACL":    func(n *Inode) { n.Permissions.DefaultACL = acl(false) },
			"volume":         func(n *Inode) { n.Xattrs = []Xattr{{Name: VolumeXattr}} },
		}},
		{validDir, "invalid type", map[string]func(*Inode){
			"hard link": func(n *Inode) { n.Links[0].ID = 8 },
			"size":      func(n *Inode) { n.Content.Size = 1 },
		}},
		{validSymlink, "invalid type", map[string]func(*Inode){
			"no target":   func(n *Inode) { n.Birth.Target = "" },
			"long target": func(n *Inode) { n.Birth.Target = strings.Repeat("t", cfs.MaxSymlink+1) },
		}},
	} {
		for name, change := range group.changes {
			n := group.base()
			change(n)
			if err := n.Validate(); !errors.Is(err, cfs.Invalid) || !strings.Contains(err.Error(), group.want) || strings.Contains(err.Error(), "\x1b") {
				t.Errorf("%s: got %v, want %q", name, err, group.want)
			}
		}
	}
}

func TestConflictLimits(t *testing.T) {
	name, detail := strings.Repeat("n", cfs.MaxName), strings.Repeat("d", MaxDetail)
	if c := (Conflict{Kind: ConflictKinds - 1, Site: 1, Name: name, Kept: name, Detail: detail}); !c.Valid() {
		t.Error("a conflict at the limits is invalid")
	}
	for i, c := range []Conflict{{Kind: ConflictKinds}, {Site: 2}, {Name: name + "n"}, {Kept: name + "n"}, {Detail: detail + "d"}} {
		if c.Valid() {
			t.Errorf("conflict %d of the list is valid", i)
		}
	}
}
