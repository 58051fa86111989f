package repl

import "github.com/claudefs/claudefs/cfs"

// Step is the Value of a cfs.OpMerge. It sets registers of one inode, and at most one link, to
// values that carry their versions. The tree is valid after each step.
//
// Permissions, times and extended attributes are set only if they are newer. A step is
// cfs.Conflict if the link's version is not Was, or the content's not Content.Base. With Birth it
// creates the inode. The extents of the content are those of the operation.
type Step struct {
	Inode
	// Was is the version of the link, if it is live.
	Was cfs.Version
	// Guard is the version that the content must have if the step removes the last name.
	Guard cfs.Version
	// These mark values that this site has written. They go to the outbox.
	PublishLink, PublishPermissions, PublishInode bool
	// Hint asks the peer to merge the inode's present state.
	Hint bool
	// Force sets the registers even if they are not newer. It needs a site that is Mirroring.
	Force bool
	// Inherit lowers the quotas of a volume to those of a directory that is merged into it. It needs
	// shared policies.
	Inherit []Policy
}

// Code implements Message.
func (s *Step) Code(c *Codec) {
	s.Inode.Code(c)
	c.Version(&s.Was)
	c.Version(&s.Guard)
	c.Flags(&s.PublishLink, &s.PublishPermissions, &s.PublishInode, &s.Hint, &s.Force)
	c.Extension(func() bool { return len(s.Inherit) > 0 }, func() { List(c, &s.Inherit, (*Policy).Code) })
}

// SpoolIno is a number that no inode has. Its stage keeps the stripes that were copied from the
// peer until files refer to them. Control.DropStages spares it. It needs cfs.LevelSharing.
const SpoolIno = cfs.RootIno | 1<<56 // the root's counter at site 1

// Stage is the Value of a cfs.OpStage, which adds extents to a hidden map of an inode. A Step whose
// Content is Omitted makes that map the file's.
type Stage struct {
	Version cfs.Version // of the content
	// From is where the last operation ended, or 0 to start again. To is where this one ends, or NoCut
	// after the last extent. From cfs.LevelSharing on, the stage is dropped if both are 0.
	From, To uint64
}

// Code implements Message.
func (s *Stage) Code(c *Codec) {
	c.Version(&s.Version)
	Uint(c, &s.From)
	Uint(c, &s.To)
}

// Control is the Value of a cfs.OpReplicate. Each field that is set is one request.
type Control struct {
	// Pairing must be that of the site, or the operation is cfs.NoLease.
	Pairing uint64

	// Inbox replaces the site's inbox. Its Serial must be one above the stored one, or the operation
	// is cfs.NoLease. This fences an applier that was deposed.
	Inbox *Inbox
	// Echo is a barrier of the peer to return. Collect is one of this site's that has come back.
	Echo, Collect uint64
	// Resolved are conflicts that this site has resolved, and Reported those that the peer has.
	Resolved, Reported []Conflict
	// SetAside and TakeUp add inodes to and remove them from the list of those that cannot be merged.
	SetAside, TakeUp []cfs.Ino
	// Reserve is how many inode numbers to take for conflict copies. Result.Attr.Ino is the first.
	Reserve uint32
	// DropStages discards staged content that no step has used.
	DropStages bool

	// Start makes a stopped outbox record again.
	Start bool
	// Acked is the position below which the peer needs nothing from the outbox.
	Acked uint64
	// Barrier adds a barrier to the outbox.
	Barrier bool
	// Pin makes the outbox retain the stripes that are removed from a file. It replaces the last pin.
	Pin   cfs.Ino
	Unpin bool

	// The rest needs cfs.LevelSharing.

	Transition Transition
	// Copied describes the stripes that the other operations of the command commit.
	Copied []Provenance
}

// Code implements Message.
func (x *Control) Code(c *Codec) {
	Uint(c, &x.Pairing)
	c.Flags(&x.DropStages, &x.Start, &x.Barrier, &x.Unpin)
	Optional(c, &x.Inbox, (*Inbox).Code)
	Uint(c, &x.Echo)
	Uint(c, &x.Collect)
	List(c, &x.Resolved, (*Conflict).Code)
	List(c, &x.Reported, (*Conflict).Code)
	c.Inos(&x.SetAside)
	c.Inos(&x.TakeUp)
	Uint(c, &x.Reserve)
	Uint(c, &x.Acked)
	Uint(c, &x.Pin)
	c.Extension(x.Extended, func() {
		x.Transition.code(c)
		List(c, &x.Copied, (*Provenance).Code)
	})
}

// Extended reports whether a field of cfs.LevelSharing is set.
func (x *Control) Extended() bool { return x.Transition != Transition{} || len(x.Copied) > 0 }
