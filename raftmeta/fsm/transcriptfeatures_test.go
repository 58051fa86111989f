package fsm

import (
	"fmt"
	"math"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// featureOp parses an operation, including the arguments of volumes and replication.
func (s *script) featureOp(a args) cfs.Op {
	op := a.op()
	op.Level, op.CheckQuota = cfs.Level(a.num("is")), a.has("check-quota")
	op.Quota = cfs.Quota{Bytes: a.num("bytes"), Inodes: a.num("inodes")}
	if a.has("path") {
		op.Ino = s.resolve(a.kv["path"])
	}
	switch op.Kind {
	case cfs.OpSetReplication:
		return configOp(repl.Config{Revision: a.num("revision"), Pairing: testPairing, ReadOnly: a.has("read-only"), RetainedBytes: a.num("retain")})
	case cfs.OpReplicate:
		return controlOp(repl.Control{Start: a.has("start"), Acked: a.num("acked"), Collect: a.num("collect")})
	case cfs.OpMerge:
		return s.mergeOp(a, op.Ino)
	}
	return op
}

// mergeOp parses a change that the other site made at "time". It is planned from the current state,
// unless it is marked "stale".
func (s *script) mergeOp(a args, i cfs.Ino) cfs.Op {
	to := repl.Place{Dir: cfs.Ino(a.num("dir")), Name: a.str("name")}
	if a.has("new") {
		return stepOp(repl.Place{}, birthStep(cfs.MakeIno(1, 0, a.num("new")), to))
	}
	version := cfs.Version{Time: a.num("time"), Site: 1, Seen: [2]uint64{0, a.num("time")}}
	step := repl.Step{Inode: repl.Inode{Ino: i}}
	old, _ := NewReplica(s.kv).Inode(i)
	if !a.has("stale") {
		step.Was, step.Guard = old.Links[0].Version, old.Content.Version
	}
	var from repl.Place
	switch {
	case a.has("mode"):
		step.Permissions = &repl.Permissions{Version: version, Mode: uint32(a.num("mode"))}
	case a.has("size"):
		step.Content = &repl.Content{Version: version, Base: step.Guard, Cut: repl.NoCut, Size: a.num("size")}
	default:
		from, step.Links = old.Links[0].Place, []repl.Link{{Place: to, Version: version}}
	}
	return stepOp(from, step)
}

// resolve returns the inode at a path, or 0.
func (s *script) resolve(path string) cfs.Ino {
	i := cfs.RootIno
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		i = s.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: i, Name: name}).Attr.Ino
	}
	return i
}

// showFeatures prints what each word names: volumes, snapshots, outbox, or the tree at a path.
func (s *script) showFeatures(input string) string {
	var b strings.Builder
	for word := range strings.FieldsSeq(input) {
		switch word {
		case "volumes":
			for _, v := range s.volumes() {
				fmt.Fprintf(&b, "volume %d %s in %d: %d bytes, %d inodes, quota %v\n", v.ID, v.Path, v.Parent, v.Bytes, v.Inodes, v.Quota)
			}
		case "snapshots":
			for _, x := range s.read(&cfs.Query{Kind: cfs.QuerySnapshots}).Snapshots {
				fmt.Fprintf(&b, "snapshot %s of %s holds %d bytes\n", x.Name, x.Path, x.HeldBytes)
			}
		case "outbox":
			s.showOutbox(&b)
		default:
			s.showTree(&b, word)
		}
	}
	return b.String()
}

func (s *script) showTree(b *strings.Builder, path string) {
	n := s.attr(s.resolve(path))
	if n.Ino == 0 {
		fmt.Fprintf(b, "%s does not exist\n", path)
		return
	}
	fmt.Fprintf(b, "%s mode=%#o volume=%d", path, n.Mode, n.Volume)
	for _, x := range s.read(&cfs.Query{Kind: cfs.QueryExtents, Ino: n.Ino, End: n.Size}).Extents {
		b.WriteString(" " + showExtent(&x))
	}
	b.WriteString("\n")
	for _, e := range s.read(&cfs.Query{Kind: cfs.QueryReadDir, Dir: n.Ino}).Entries {
		s.showTree(b, strings.TrimSuffix(path, "/")+"/"+e.Name)
	}
}

func (s *script) showOutbox(b *strings.Builder) {
	status := NewReplica(s.kv).Status()
	o := status.Outbox
	fmt.Fprintf(b, "outbox [%d, %d) stopped=%v data=%d tombstones=%d\n", o.First, o.Next, o.Stopped, o.DataBytes, status.Tombstones)
	records, _ := NewReplica(s.kv).Records(o.First, math.MaxInt)
	for _, encoded := range records {
		var r repl.Record
		if err := repl.Decode(encoded, &r); err != nil {
			s.t.Fatal(err)
		}
		for i, e := range r.Entries {
			for _, n := range e.Inodes {
				fmt.Fprintf(b, "  %d: inode %d%s\n", r.Position+uint64(i), n.Ino, showRegisters(&n))
			}
		}
	}
}

func showRegisters(n *repl.Inode) (out string) {
	if n.Birth != nil {
		out += " new"
	}
	for _, l := range n.Links {
		if l.Live() {
			out += fmt.Sprintf(" link=%d/%s", l.Dir, l.Name)
		} else {
			out += " unlinked"
		}
	}
	if n.Content != nil {
		out += fmt.Sprintf(" size=%d extents=%d", n.Content.Size, len(n.Content.Extents))
	}
	if n.Permissions != nil {
		out += fmt.Sprintf(" mode=%#o", n.Permissions.Mode)
	}
	if n.Times != nil {
		out += " mtime"
	}
	return out
}
