package schema

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// form is a kind of record: recode decodes b and encodes the outcome again.
type form struct {
	name   string
	recode func(b []byte) ([]byte, bool)
	seeds  [][]byte
}

func recoder[T any](decode func([]byte) (T, bool), encode func(T) []byte) func([]byte) ([]byte, bool) {
	return func(b []byte) ([]byte, bool) {
		v, ok := decode(b)
		if !ok {
			return nil, false
		}
		return encode(v), true
	}
}

// fuzzEnd is the end offset of all extents here.
const fuzzEnd = 1 << 40

func forms() []form {
	attr := cfs.Attr{Ino: 7, Mode: cfs.ModeRegular | 0o644, Nlink: 2, UID: 3, GID: 4, Rdev: 5, Size: 6, Map: 8, Gen: 9, AtimeNS: -1, MtimeNS: 1, CtimeNS: 2, BtimeNS: 3}
	stripeExtent := cfs.Extent{Off: fuzzEnd - 4096, Len: 4096, Kind: cfs.ExtentStripe, Stripe: cfs.StripeID{Session: 1, Counter: 2}, PG: 3, StripeOff: 4, StripeLen: 5}
	inlineExtent := inline(fuzzEnd-5, "hello")
	return append([]form{
		{"inode", recoder(DecodeInode, EncodeInode), [][]byte{EncodeInode(&Inode{Attr: attr, Parent: 1, Stored: 513})}},
		{"inode with more", recoder(DecodeInode, EncodeInode), [][]byte{EncodeInode(&Inode{Attr: attr, Flags: inodeFlags})}},
		{"inode that is cut", recoder(DecodeInode, EncodeInode), [][]byte{EncodeInode(&Inode{Attr: attr, Flags: HasACL, HighMap: 9, Cut: 4096}), EncodeInode(&Inode{Attr: attr, HighMap: 9, Cut: 1})}},
		{"dirent", recoder(DecodeDirent, EncodeDirent), [][]byte{EncodeDirent(Dirent{Ino: 7, Mode: cfs.ModeDir})}},
		{"bytes", recoder(DecodeBytes, EncodeBytes), [][]byte{EncodeBytes(nil), EncodeBytes([]byte("target"))}},
		{"extent", recoder(func(b []byte) (cfs.Extent, bool) { return DecodeExtent(fuzzEnd, b) }, func(x cfs.Extent) []byte { return EncodeExtent(&x) }),
			[][]byte{EncodeExtent(&stripeExtent), EncodeExtent(&inlineExtent), EncodeExtent(&cfs.Extent{Off: 0, Len: fuzzEnd, Kind: cfs.ExtentUnwritten})}},
		{"stripe", recoder(DecodeStripe, EncodeStripe), [][]byte{EncodeStripe(&Stripe{Live: 1, Refs: 2, Len: 3, Saved: 4})}},
		{"session", recoder(DecodeSession, EncodeSession), [][]byte{EncodeSession(&Session{1, 2, 3, -4, "host:123", "", 0, "", false}), EncodeSession(&Session{})}},
		{"suspension", recoder(DecodeSuspension, (*Suspension).Encode), [][]byte{Suspension{[]cfs.Ino{7}, true}.Encode()}},
		{"numbers", recoder(DecodeInos, EncodeInos), [][]byte{EncodeInos([]InoRange{{5, 9}}), EncodeInos([]InoRange{{5, 6}, {6, 8}, {9, 10}, {11, 12}})}},
		{"member", recoder(DecodeMember, EncodeMember), [][]byte{EncodeMember(&Member{ID: 1, Addr: "h:1", Learner: true, Replaces: 3, Replica: cfs.UUID{1}})}},
		{"node", recoder(DecodeNode, EncodeNode), [][]byte{EncodeNode(&cfs.Node{ID: 1, Addr: "h:1", State: cfs.StateDown, Voter: true})}},
		{"device", recoder(DecodeDevice, EncodeDevice), [][]byte{EncodeDevice(&cfs.Device{ID: 1, UUID: cfs.UUID{1, 15: 2}, State: cfs.StateUp, Capacity: 3, FeedPos: 4})}},
		{"device with flags", recoder(DecodeDevice, EncodeDevice), [][]byte{EncodeDevice(&cfs.Device{ID: 1, State: cfs.StateDown, Draining: true}),
			EncodeDevice(&cfs.Device{ID: 1, State: cfs.StateUp, Full: true}), EncodeDevice(&cfs.Device{ID: 1, State: cfs.StateUp, Full: true, Draining: true})}},
		{"job", recoder(DecodeJob, EncodeJob), [][]byte{EncodeJob(&cfs.Job{Device: 1, Kind: cfs.JobDrain, State: cfs.JobPaused, RateBytes: 2, DoneBytes: 3, TotalBytes: 4, StartedNS: 5, ChangedNS: -6})}},
		{"job with a reserve", recoder(DecodeJob, EncodeJob), [][]byte{
			EncodeJob(&cfs.Job{Device: 1, Kind: cfs.JobRebuild, State: cfs.JobRunning, Reserve: cfs.Reserve{FreeBytes: 7, CapacityBytes: 8}})}},
		{"job with an excess", recoder(DecodeJob, EncodeJob), [][]byte{
			EncodeJob(&cfs.Job{Device: 1, Kind: cfs.JobRebuild, State: cfs.JobRunning, Reserve: cfs.Reserve{FreeBytes: 7, CapacityBytes: 8, ExcessBytes: 9}})}},
		{"change", recoder(func(b []byte) (*ChangeRow, bool) { return DecodeChange(ChangeKey(3, 1), b) }, EncodeChange), [][]byte{
			EncodeChange(&ChangeRow{Change: cfs.Change{Kind: cfs.OpWrite, TimeNS: -1, Session: 2, UID: 3, GID: 4, Ino: 5, Flags: 6, Mask: 7, Attr: attr, Was: 8,
				Extents: []cfs.Extent{{Off: 1, Len: 2, Kind: cfs.ExtentHole}, inline(9, "bytes"), {Off: 20, Len: 3, Kind: cfs.ExtentUnwritten},
					{Off: 30, Len: 4, Kind: cfs.ExtentStripe, PG: 1, Stripe: cfs.StripeID{Session: 2, Counter: 3}, StripeOff: 4, StripeLen: 8}}}, Seq: 9, Pos: 10}),
			EncodeChange(&ChangeRow{Change: cfs.Change{Kind: cfs.OpRename, Ino: 5, Dir: 1, Name: "old", NewDir: 2, NewName: "new", Other: 6, Value: []byte("v")}})}},
		{"consumer", recoder(func(b []byte) (cfs.Consumer, bool) { return DecodeConsumer(ConsumerKey("x"), b) }, func(c cfs.Consumer) []byte { return EncodeConsumer(&c) }),
			[][]byte{EncodeConsumer(&cfs.Consumer{Index: 7, Lost: true})}},
		{"access key", recoder(func(b []byte) (*cfs.AccessKey, bool) { return DecodeAccessKey("ID", b) }, EncodeAccessKey),
			[][]byte{EncodeAccessKey(&cfs.AccessKey{Secret: "secret", Name: "name", UID: 1, GID: 2, Groups: []uint32{3, 4}, CreatedNS: 5})}},
		{"lock", recoder(decodeLockValue, EncodeLockValue), [][]byte{EncodeLockValue(LockValue{End: cfs.MaxLockEnd, Type: cfs.LockWrite, PID: 7})}},
		{"authority", recoder(DecodeCA, EncodeCA), [][]byte{EncodeCA(&cfs.CA{Cert: []byte("cert"), Key: []byte("key")}), EncodeCA(&cfs.CA{Off: true})}},
		{"token", recoder(func(b []byte) (*cfs.Token, bool) { return DecodeToken("id", b) }, EncodeToken),
			[][]byte{EncodeToken(&cfs.Token{ID: "id", Role: cfs.RoleAdmin, ExpiresNS: -5, Hash: make([]byte, TokenHashBytes)})}},
		{"enrolled", recoder(func(b []byte) (*cfs.Enrolled, bool) { return DecodeEnrolled(strings.Repeat("1", cfs.KeyDigits), b) }, EncodeEnrolled), [][]byte{
			EncodeEnrolled(&cfs.Enrolled{Role: cfs.RoleStorage, Node: 3, Name: "host", AtNS: -7}), EncodeEnrolled(&cfs.Enrolled{Role: cfs.RoleClient})}},
		{"revoked", recoder(DecodeRevoked, EncodeRevoked), [][]byte{EncodeRevoked(-7)}},
		{"usage", recoder(DecodeUsage, EncodeUsage), [][]byte{EncodeUsage(Usage{1, 24576})}},
		{"group", recoder(DecodePG, EncodePG), [][]byte{EncodePG(&cfs.PG{ID: 1, Geometry: cfs.Geo1p2, Epoch: 2, Writable: true,
			Slots: []cfs.Slot{{Device: 1}, {Device: 2, Filling: true, Source: 9}, {Device: 3}}}), EncodePG(&cfs.PG{})}},
		{"freed", recoder(func(b []byte) (cfs.Freed, bool) { return DecodeFreed(5, b) }, func(f cfs.Freed) []byte { return EncodeFreed(&f) }),
			[][]byte{EncodeFreed(&cfs.Freed{PG: 1, Stripe: cfs.StripeID{Session: 2, Counter: 3}})}},
		{"reply", recoder(DecodeReply, encodeReply), [][]byte{encodeReply(&cfs.Reply{Kind: cfs.NotEmpty, Failed: 3, Index: 99}),
			encodeReply(&cfs.Reply{Index: 1, Results: []cfs.Result{{}, {Attr: attr, NewDir: attr, Session: 5}}})}},
	}, slices.Concat(volumeForms(attr), replicationForms(), tenantForms(), gatewayForms())...)
}

// gatewayForms returns the records that cfs.LevelContainment adds or extends for gateways.
func gatewayForms() []form {
	key := strings.Repeat("1", cfs.KeyDigits)
	return []form{
		{"service", recoder(DecodeService, EncodeService), [][]byte{EncodeService(Service{Holder: 7, Records: 2})}},
		{"session with a service", recoder(DecodeSession, EncodeSession), [][]byte{
			EncodeSession(&Session{Service: "a"}), EncodeSession(&Session{Key: key, Grant: 3, Service: "nfs-a", Retired: true})}},
		{"token with a service", recoder(func(b []byte) (*cfs.Token, bool) { return DecodeToken("id", b) }, EncodeToken),
			[][]byte{EncodeToken(&cfs.Token{ID: "id", Role: cfs.RoleGateway, Hash: make([]byte, TokenHashBytes), Service: "nfs-a"})}},
		{"enrolled with a service", recoder(func(b []byte) (*cfs.Enrolled, bool) { return DecodeEnrolled(key, b) }, EncodeEnrolled),
			[][]byte{EncodeEnrolled(&cfs.Enrolled{Role: cfs.RoleGateway, Token: "id", Service: "nfs-a"})}},
		{"lock against flock", recoder(decodeLockValue, EncodeLockValue),
			[][]byte{EncodeLockValue(LockValue{End: cfs.MaxLockEnd, Type: cfs.LockWrite, Flock: true})}},
	}
}

// volumeForms returns the records that cfs.LevelVolumes adds or extends.
func volumeForms(attr cfs.Attr) []form {
	attr.Volume, attr.HasSnapshots = 3, true
	version := cfs.Version{Time: 9, Site: 1, Seen: [2]uint64{4, 9}}
	return []form{
		{"extended inode", recoder(DecodeInode, EncodeInode), [][]byte{
			EncodeInode(&Inode{Attr: attr, Extended: true}),
			EncodeInode(&Inode{Attr: attr, Extended: true, IsVolumeRoot: true, IsShared: true, Born: 4, HighMap: 9, Cut: 1,
				Link: cfs.Link{Dir: 1, Name: "name", ID: 5, Version: version}, Versions: cfs.Versions{Times: version}}),
		}},
		{"extended dirent", recoder(DecodeDirent, EncodeDirent), [][]byte{EncodeDirent(Dirent{Ino: 7, Mode: cfs.ModeDir, Added: 8})}},
		{"extended stripe", recoder(DecodeStripe, EncodeStripe), [][]byte{EncodeStripe(&Stripe{Len: 3, Born: 5}), EncodeStripe(&Stripe{Len: 3, Parked: true})}},
		{"extended group", recoder(DecodePG, EncodePG), [][]byte{EncodePG(&cfs.PG{ID: 1, Key: 2, Salt: [16]byte{3, 15: 4}})}},
		{"extended change", recoder(func(b []byte) (*ChangeRow, bool) { return DecodeChange(ChangeKey(3, 1), b) }, EncodeChange),
			[][]byte{EncodeChange(&ChangeRow{Change: cfs.Change{Kind: cfs.OpWrite, Ino: 5, Attr: attr, Origin: 1}})}},
		{"reply with a volume", recoder(DecodeReply, encodeReply), [][]byte{encodeReply(&cfs.Reply{Results: []cfs.Result{{Attr: attr}}})}},
		{"volume", recoder(DecodeVolume, func(v Volume) []byte { return newEncoder(0).Volume(&v) }),
			[][]byte{newEncoder(0).Volume(&Volume{1, 2, 3, cfs.VolumeReady, cfs.Quota{Bytes: 4, Inodes: 5}, 6, 7, 8, 9, 0, nil, false})}},
		{"extended volume", recoder(DecodeVolume, func(v Volume) []byte { return newEncoder(0).Volume(&v) }), [][]byte{
			newEncoder(0).Volume(&Volume{ID: 1, State: cfs.VolumeReady, ScratchSince: 2, HasHeirs: true}),
			newEncoder(0).Volume(&Volume{ID: 1, State: cfs.VolumeReady, ChargedTo: []cfs.VolumeID{2}})}},
		{"snapshot", recoder(DecodeSnapshot, EncodeSnapshot), [][]byte{EncodeSnapshot(&Snapshot{ID: 1, Dir: 2, Slot: 3, Volume: 4, Name: "n", Schedule: "daily"})}},
		{"backup", recoder(DecodeBackup, EncodeBackup), [][]byte{EncodeBackup(&Backup{cfs.Backup{ID: 1, State: cfs.BackupComplete, Scheduled: true, Name: "n"}, 2})}},
		{"extended image", recoder(DecodeImage, EncodeImage), [][]byte{EncodeImage(&Image{Volume: 1, Born: 2}), EncodeImage(&Image{Values: [][]byte{[]byte("row")}})}},
	}
}

func tenantForms() []form {
	return []form{
		{"grant", recoder(DecodeGrant, EncodeGrant), [][]byte{EncodeGrant(&cfs.Grant{ID: 1, Name: "g", Generation: 2, ChangedNS: 3,
			Volumes: []cfs.GrantVolume{{Volume: 4, Root: 5, Path: "/p", Mode: cfs.GrantReadOnly}}})}},
		{"rate limit", recoder(DecodeLimit, EncodeLimit), [][]byte{EncodeLimit(cfs.RateLimit{Ops: 1, Bytes: 2})}},
		{"owner", recoder(DecodeOwner, EncodeOwner), [][]byte{EncodeOwner(cfs.OwnerQuota{Kind: cfs.OwnerGroup, ID: 1, Quota: cfs.Quota{Bytes: 2, Inodes: 3}, Bytes: 4, Inodes: 5})}},
		{"extended stripe", recoder(DecodeStripe, EncodeStripe), [][]byte{EncodeStripe(&Stripe{Len: 3, Volume: 4, Unclaimed: 5})}},
		{"fleet token", recoder(func(b []byte) (*cfs.Token, bool) { return DecodeToken("id", b) }, EncodeToken),
			[][]byte{EncodeToken(&cfs.Token{Role: cfs.RoleClient, Hash: make([]byte, TokenHashBytes), ExtraUses: 1, Grant: 2, Label: "label"})}},
	}
}

func replicationForms() []form {
	v := cfs.Version{Time: 1, Site: 1, Repairs: 2, RepairSite: 1, Seen: [2]uint64{3, 4}}
	encodeOutbox := func(o *Outbox) []byte { return newEncoder(0).Outbox(o) }
	encodeStage := func(s Stage) []byte { return newEncoder(0).Stage(s) }
	encodeTombstone := func(s Tombstone) []byte { return newEncoder(0).Tombstone(s) }
	return []form{
		{"outbox", recoder(DecodeOutbox, encodeOutbox), [][]byte{encodeOutbox(&Outbox{1, 2, 3, 4, Backlog{5, 6}, Backlog{7, 8}, Backlog{9, 10}, true, -11, 12})}},
		{"stage", recoder(DecodeStage, encodeStage), [][]byte{encodeStage(Stage{2, v, 3, 4})}},
		{"tombstone", recoder(DecodeTombstone, encodeTombstone), [][]byte{encodeTombstone(Tombstone{1, v, [2]uint64{2, 3}})}},
	}
}

// shortForms gives the length of each extended record without its extension.
var shortForms = map[string]int{
	"extended volume":      len(newEncoder(0).Volume(&Volume{})),
	"suspension":           2,
	"job with a reserve":   len(EncodeJob(&cfs.Job{})),
	"grant":                len(EncodeGrant(&cfs.Grant{Name: "g"})),
	"fleet token":          len(EncodeToken(&cfs.Token{})) + TokenHashBytes,
	"token with a service": len(EncodeToken(&cfs.Token{})) + TokenHashBytes,
	"lock against flock":   len(EncodeLockValue(LockValue{})),
	"extended inode":       len(EncodeInode(&Inode{})),
	"extended dirent":      len(EncodeDirent(Dirent{})),
	"extended stripe":      len(EncodeStripe(&Stripe{})),
	"extended group":       len(EncodePG(&cfs.PG{})),
	"extended change":      len(EncodeChange(&ChangeRow{})),
	"extended image":       len(EncodeImage(&Image{})),
}

// isShortForm reports whether a record that is cut to n bytes lacks only whole extensions.
func isShortForm(name string, n int) bool {
	session, enrolled := len(EncodeSession(&Session{})), len(EncodeEnrolled(&cfs.Enrolled{}))
	switch name {
	case "session with a service":
		return n == session || n == session+cfs.KeyDigits || n == session+cfs.KeyDigits+8
	case "enrolled with a service":
		return n == enrolled || n == len(EncodeEnrolled(&cfs.Enrolled{Token: "id"}))
	case "job with an excess":
		return n == len(EncodeJob(&cfs.Job{})) || n == len(EncodeJob(&cfs.Job{Reserve: cfs.Reserve{CapacityBytes: 1}}))
	}
	return n != 0 && n == shortForms[name]
}

// TestRecordsRoundTrip also checks that truncated, extended and newer records are rejected.
func TestRecordsRoundTrip(t *testing.T) {
	for _, f := range forms() {
		for _, seed := range f.seeds {
			got, ok := f.recode(seed)
			if !ok || !bytes.Equal(got, seed) {
				t.Errorf("%s %x came back as %x %v", f.name, seed, got, ok)
			}
			other := bytes.Clone(seed)
			other[0]++
			if _, ok := f.recode(other); ok {
				t.Errorf("%s of version %d was read", f.name, other[0])
			}
			if f.name == "bytes" {
				continue // any length is right
			}
			for n := range seed {
				if f.name == "device with flags" && n == len(seed)-1 || f.name == "inode with more" && n == len(seed)-1 || f.name == "inode that is cut" && n == len(seed)-13 {
					continue // the record as it is where there are no flags
				}
				if _, ok := f.recode(seed[:n]); ok && !isShortForm(f.name, n) {
					t.Errorf("%s cut to %d of %d bytes was read", f.name, n, len(seed))
				}
			}
			if _, ok := f.recode(append(bytes.Clone(seed), 0)); ok {
				t.Errorf("%s with a byte more was read", f.name)
			}
		}
	}
}

func TestRecordValues(t *testing.T) {
	want := &Inode{Attr: cfs.Attr{Ino: 1, Mode: 2, Nlink: 3, UID: 4, GID: 5, Rdev: 6, Size: 7, Blocks: 3, Map: 9, Gen: 10, AtimeNS: 11, MtimeNS: 12, CtimeNS: -13, BtimeNS: 14},
		Parent: 15, Stored: 1025, Flags: HasDefaultACL, HighMap: 16, Cut: 17}
	want.MarkStored()
	if got, ok := DecodeInode(EncodeInode(want)); !ok || *got != *want {
		t.Errorf("inode %+v, want %+v", got, want)
	}
	x := cfs.Extent{Off: 10, Len: 20, Kind: cfs.ExtentStripe, Stripe: cfs.StripeID{Session: 1, Counter: 2}, PG: 3, StripeOff: 4, StripeLen: 99}
	if got, ok := DecodeExtent(30, EncodeExtent(&x)); !ok || !got.SameBytes(&x) || got.StripeLen != 99 {
		t.Errorf("extent %+v, want %+v", got, x)
	}
	if _, ok := DecodeExtent(19, EncodeExtent(&x)); ok {
		t.Error("an extent that would begin below 0 was read")
	}
	if n := len(EncodePG(&cfs.PG{Slots: make([]cfs.Slot, MaxSlots)})); n != 13+9*MaxSlots {
		t.Errorf("the largest group takes %d bytes", n)
	}
}

// FuzzRecords checks that each record has only one encoding.
func FuzzRecords(f *testing.F) {
	all := forms()
	for i := range all {
		for _, seed := range all[i].seeds {
			f.Add(uint8(i), seed)
		}
	}
	f.Fuzz(func(t *testing.T, which uint8, b []byte) {
		form := all[int(which)%len(all)]
		given := bytes.Clone(b)
		got, ok := form.recode(b)
		if !bytes.Equal(b, given) {
			t.Fatalf("%s: the decoder wrote to its input", form.name)
		}
		if ok && !bytes.Equal(got, b) {
			t.Fatalf("%s: %x has the other form %x", form.name, b, got)
		}
	})
}

func encodeReply(r *cfs.Reply) []byte { return newEncoder(16).Reply(r) }

func inline(off uint64, data string) cfs.Extent {
	return cfs.Extent{Off: off, Len: uint64(len(data)), Kind: cfs.ExtentInline, Inline: []byte(data)}
}

// FuzzValid checks that no row causes a panic, and that only counters lack the version byte.
func FuzzValid(f *testing.F) {
	for p := range byte(128) {
		f.Add([]byte{p, 'i'}, []byte{RecordVersion + 1})
	}
	f.Fuzz(func(t *testing.T, key, val []byte) {
		if Valid(key, val) && key[0] != PrefixCounter && val[0] != RecordVersion {
			t.Errorf("row %q = %x is valid", key, val)
		}
	})
}
