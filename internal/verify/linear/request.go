package linear

import (
	"context"
	"encoding/binary"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func nameOf(i int) string { return string(rune('a' + i)) }

// perform sends a request. It returns an error only if no state of the part explains it.
func perform(ctx context.Context, c *client.Client, wd *World, in Input, ino cfs.Ino) (Output, error) {
	switch in.Part {
	case "mtime":
		return doTime(ctx, c, wd, in)
	case "bytes":
		return doBytes(ctx, c, wd, in)
	case "lock":
		return doLock(ctx, c, wd, in)
	}
	var out Output
	var err error
	switch in.Act {
	case Create:
		// The tag is the file's owner, because that is known before the response.
		var a cfs.Attr
		a, err = c.Create(ctx, cfs.Cred{UID: uint32(in.Value)}, wd.dir, nameOf(in.Name), cfs.ModeRegular|0o600, 0, "", true)
		wd.saw(&a)
	case Unlink:
		err = c.Unlink(ctx, cfs.Cred{}, wd.dir, nameOf(in.Name))
	case Link:
		_, err = c.Link(ctx, cfs.Cred{}, ino, wd.dir, nameOf(in.To))
	case Rename:
		err = c.Rename(ctx, cfs.Cred{}, wd.dir, nameOf(in.Name), wd.dir, nameOf(in.To), 0)
	case Lookup:
		var a cfs.Attr
		if a, err = c.Lookup(ctx, wd.dir, nameOf(in.Name)); err == nil {
			out.Value = uint64(a.UID)
			wd.saw(&a)
		}
	case ReadDir:
		err = list(ctx, c, wd.dir, &out)
	}
	return judge(out, err)
}

// judge converts an error to an outcome.
func judge(out Output, err error) (Output, error) {
	switch cfs.KindOf(err) {
	case cfs.KindOK:
		return out, nil
	case cfs.NotFound, cfs.Stale:
		return Output{Outcome: missing}, nil
	case cfs.Exists:
		return Output{Outcome: exists}, nil
	case cfs.Locked:
		return Output{Outcome: busy}, nil
	}
	if Indefinite(err) {
		err = nil
	}
	return Output{Outcome: unknown}, err
}

// Indefinite reports whether a fault can cause err, which leaves the outcome of a request unknown.
func Indefinite(err error) bool {
	switch cfs.KindOf(err) {
	case cfs.Timeout, cfs.Canceled, cfs.Closed, cfs.Unavailable, cfs.NoSession, cfs.NoLease, cfs.Overloaded:
		return true
	}
	return false
}

// list reads the tags of all names of a directory.
func list(ctx context.Context, c *client.Client, dir cfs.Ino, out *Output) error {
	d, err := c.OpenDir(ctx, dir)
	if err != nil {
		return err
	}
	for pos := uint64(0); ; pos++ {
		e, more, err := d.At(ctx, pos)
		if err != nil || !more {
			return err
		}
		if e.Attr == nil {
			// A separate request for the tag would not be atomic with the listing.
			return cfs.E("readdir", cfs.Unavailable, nil)
		}
		if len(e.Name) != 1 || e.Name[0]-'a' >= names {
			return cfs.Errorf("readdir", cfs.Corrupt, "no client created the name %q", e.Name)
		}
		out.Listing[e.Name[0]-'a'] = uint64(e.Attr.UID)
	}
}

func doTime(ctx context.Context, c *client.Client, wd *World, in Input) (Output, error) {
	if in.Act == Set {
		_, err := c.SetAttr(ctx, cfs.Cred{}, wd.Mtime, cfs.SetMtime, cfs.Attr{MtimeNS: int64(in.Value)})
		return judge(Output{}, err)
	}
	a, err := c.GetAttr(ctx, wd.Mtime)
	return judge(Output{Value: uint64(a.MtimeNS)}, err)
}

func doBytes(ctx context.Context, c *client.Client, wd *World, in Input) (Output, error) {
	var out Output
	f, err := c.Open(ctx, wd.bytes, unix.O_RDWR)
	if err != nil {
		return judge(out, err)
	}
	var b [8]byte
	if in.Act == Set {
		binary.LittleEndian.PutUint64(b[:], in.Value)
		if _, err = f.Write(ctx, b[:], 0); err == nil {
			err = f.Sync(ctx)
		}
	} else {
		var n int
		if n, err = f.Read(ctx, b[:], 0); err == nil && n != 0 && n != len(b) {
			err = cfs.Errorf("read", cfs.Corrupt, "%d bytes", n)
		}
		out.Value = binary.LittleEndian.Uint64(b[:])
	}
	if cerr := f.Close(ctx); err == nil && in.Act == Set {
		err = cerr
	}
	return judge(out, err)
}

func doLock(ctx context.Context, c *client.Client, wd *World, in Input) (Output, error) {
	l := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: in.Value, End: ^uint64(0)}
	if in.Act == Unlock {
		l.Type = cfs.LockNone
	}
	return judge(Output{}, c.SetLock(ctx, wd.lock, l, false))
}
