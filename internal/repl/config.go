package repl

import "github.com/claudefs/claudefs/cfs"

// The defaults of Config.
const (
	DefaultJournalBytes   = 4 << 30
	DefaultConflictCopies = 8
	// DefaultRetainedShare is the part of the devices' raw capacity that the outbox may retain: 1 in
	// so many.
	DefaultRetainedShare = 20
)

// MaxConfigBytes bounds an encoded Config.
const MaxConfigBytes = 1 << 20

// Config is a site's replication configuration, and the Value of a cfs.OpSetReplication.
//
// Storing another Pairing starts over: the outbox, the inbox and the list of inodes that are set
// aside are reset, and each site then syncs the other's whole tree. Pairing 0 ends replication.
type Config struct {
	// Revision must be one above the stored one, or the operation is cfs.Conflict.
	Revision uint64
	// Pairing is a random number that both sites share, or 0.
	Pairing uint64
	// Site is this site's number. Without Join, it must be Settings.Site.
	Site uint8
	// Names are the names of both sites, by number. They appear in conflict names.
	Names [2]string
	// Join is set with a new Pairing by the site that starts empty, to the counters of the other one.
	// The operation is cfs.NotEmpty if this site has a file, and cfs.Busy if a client that has created
	// one is still connected. Join is not stored.
	Join *Counters
	// Clock raises the hybrid clock to a time of the peer, which is then accepted. It is not stored.
	Clock uint64

	// ReadOnly refuses changes by this site's clients. It needs a site that is or has been paired.
	ReadOnly bool
	// JournalBytes bounds the outbox's records, and RetainedBytes the file data that they refer to.
	// Beyond either, the outbox stops and the peer resyncs. Zero selects the default.
	JournalBytes, RetainedBytes uint64
	// ConflictCopies bounds the conflict copies of one name. Zero selects the default.
	ConflictCopies uint32

	// The state machine stores these without using them.
	Paused         bool
	BytesPerSecond uint64 // that this site sends; 0 for no limit
	Target         string // the conduit's address
	JoinReadOnly   bool   // ReadOnly is to be set when the site joins
	IDMap          []byte
	Trust          []byte

	// The rest needs cfs.LevelSharing.

	// Promoted is set by a promotion without contact, and stops both directions. Held is added if the
	// peer returns with changes that it had not sent.
	Promoted, Held bool
	// Transition is not stored.
	Transition Transition

	// Policies needs cfs.LevelSharedPolicies.
	Policies PolicyEpoch

	// The rest needs cfs.LevelContainment.

	// PeerSchedules has the first directories with a snapshot schedule at the peer. TookOver is set
	// from a promotion until the next demotion, and the list stays as it is meanwhile.
	PeerSchedules []cfs.Ino
	TookOver      bool
}

// MaxPeerSchedules bounds Config.PeerSchedules.
const MaxPeerSchedules = 256

// Code implements Message.
func (x *Config) Code(c *Codec) {
	Uint(c, &x.Revision)
	Uint(c, &x.Pairing)
	Uint(c, &x.Site)
	c.String(&x.Names[0])
	c.String(&x.Names[1])
	Optional(c, &x.Join, (*Counters).Code)
	Uint(c, &x.Clock)
	c.Flags(&x.ReadOnly, &x.Paused, &x.JoinReadOnly)
	Uint(c, &x.JournalBytes)
	Uint(c, &x.RetainedBytes)
	Uint(c, &x.ConflictCopies)
	Uint(c, &x.BytesPerSecond)
	c.String(&x.Target)
	c.Bytes(&x.IDMap)
	c.Bytes(&x.Trust)
	c.Extension(x.Extended, func() {
		c.Flags(&x.Promoted, &x.Held)
		x.Transition.code(c)
		c.Extension(func() bool { return x.Policies != 0 || x.HasSchedules() }, func() {
			Uint(c, &x.Policies)
			c.Extension(x.HasSchedules, func() {
				c.Inos(&x.PeerSchedules)
				c.Flags(&x.TookOver)
			})
		})
	})
}

// Extended reports whether a field of cfs.LevelSharing or above is set.
func (x *Config) Extended() bool {
	return x.Promoted || x.Held || x.Transition != Transition{} || x.Policies != 0 || x.HasSchedules()
}

// HasSchedules reports whether a field of cfs.LevelContainment is set.
func (x *Config) HasSchedules() bool { return len(x.PeerSchedules) > 0 || x.TookOver }

// Counters are above every inode number, link ID and version time that a site has seen.
type Counters struct{ Inodes, Links, Clock uint64 }

// Code implements Message.
func (x *Counters) Code(c *Codec) {
	Uint(c, &x.Inodes)
	Uint(c, &x.Links)
	Uint(c, &x.Clock)
}

// Inbox is how far a site has merged the changes of its peer.
type Inbox struct {
	Serial uint64 // counts the applier's commands
	// Stream identifies the peer's outbox. It is 0 before the first sync.
	Stream   uint64
	Position uint64 // of the next entry
	// Covered is the index of the peer's log up to which all changes are merged.
	Covered uint64
	// Sync is the scan that must end before the entries from Position on apply, or nil.
	Sync *Sync
	// Syncs counts those that have ended. The first one ends when the stream has caught up with it.
	Syncs uint64
}

// Code implements Message.
func (x *Inbox) Code(c *Codec) {
	Uint(c, &x.Serial)
	Uint(c, &x.Stream)
	Uint(c, &x.Position)
	Uint(c, &x.Covered)
	Optional(c, &x.Sync, (*Sync).code)
	Uint(c, &x.Syncs)
}

// Sync is a scan of the peer's inodes that changed after Inbox.Covered.
type Sync struct {
	Until     uint64 // the index of the peer's log at which its outbox takes over
	Next      uint64 // the inode number to continue at
	StartedNS int64
	// Done counts the peer's inodes that were examined, of about Total.
	Done, Total uint64
}

func (x *Sync) code(c *Codec) {
	Uint(c, &x.Until)
	Uint(c, &x.Next)
	c.Int(&x.StartedNS)
	Uint(c, &x.Done)
	Uint(c, &x.Total)
}

// Outbox describes the changes that a site keeps for its peer.
type Outbox struct {
	// Stream changes with a new pairing or a recovery, after which positions mean nothing.
	Stream uint64
	// The entries in [First, Next) are not acknowledged.
	First, Next uint64
	// Stopped is set before the peer's first sync, and after a limit was exceeded. Changes are not
	// recorded until the peer starts a sync.
	Stopped bool
	// OldestNS is the time of the oldest change that is not acknowledged, or 0. If the outbox is
	// stopped, it is that of the oldest one that was dropped, or of the pairing.
	OldestNS int64
	// Bytes is the size of those records, and DataBytes that of the file data in their stripes.
	Bytes, DataBytes uint64
	// The limits in effect.
	MaxBytes, MaxDataBytes uint64
}

func (x *Outbox) code(c *Codec) {
	for _, v := range [...]*uint64{&x.Stream, &x.First, &x.Next, &x.Bytes, &x.DataBytes, &x.MaxBytes, &x.MaxDataBytes} {
		Uint(c, v)
	}
	c.Flags(&x.Stopped)
	c.Int(&x.OldestNS)
}

// Status is the state of replication at one site.
type Status struct {
	Applied  uint64 // log index
	Inodes   uint64
	Counters Counters
	Outbox   Outbox
	Inbox    Inbox
	// Conflicts counts those of both sites by kind, since the cluster formed.
	Conflicts  [ConflictKinds]uint64
	SetAside   uint64 // inodes that cannot be merged now
	Tombstones uint64
}

// Code implements Message.
func (x *Status) Code(c *Codec) {
	for _, v := range [...]*uint64{&x.Applied, &x.Inodes, &x.SetAside, &x.Tombstones} {
		Uint(c, v)
	}
	x.Counters.Code(c)
	x.Outbox.code(c)
	x.Inbox.Code(c)
	for i := range x.Conflicts {
		Uint(c, &x.Conflicts[i])
	}
}
