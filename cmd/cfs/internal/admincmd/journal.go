package admincmd

import (
	"encoding/hex"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

// journalCommand returns "cfs admin journal".
func (f *adminFlags) journalCommand() *cobra.Command {
	var from admin.Position
	var follow bool
	tail := f.command("tail", "print the changes, one JSON object per line", 0, func(r *adminRun) error { return tailJournal(r, from, follow) })
	tail.Flags().Uint64Var(&from.Index, "from", 0, "log index to start at (default: the oldest change)")
	tail.Flags().BoolVar(&follow, "follow", false, "keep printing new changes until interrupted")
	consumers := f.command("consumers", "list the consumers and their lag", 0, listConsumers)
	consumers.Aliases = []string{"list"}
	cmd := &cobra.Command{Use: "journal", Short: "read the change journal and manage its consumers"}
	cmd.AddCommand(tail, consumers,
		f.command("add NAME", "register a consumer; the journal keeps all later changes for it", 1, func(r *adminRun) error {
			return r.printMessage(r.AddConsumer(r.ctx, r.args[0]))
		}),
		f.command("remove NAME", "remove a consumer, and the changes that only it needed", 1, func(r *adminRun) error {
			return r.printMessage(r.RemoveConsumer(r.ctx, r.args[0]))
		}),
		f.command("done NAME INDEX", "acknowledge a consumer's changes before INDEX", 2, ackJournal),
	)
	return cmd
}

func listConsumers(r *adminRun) error {
	consumers, err := r.Consumers(r.ctx)
	if err != nil {
		return err
	}
	return cli.PrintTable(r.Output, "consumers", consumers, []string{"CONSUMER", "INDEX", "BEHIND", "BYTES", "STATE"}, func(c admin.Consumer) []any {
		state := "ok"
		if c.Lost {
			state = "lost"
		}
		return []any{c.Name, c.Index, c.Behind, units.Format(c.BehindBytes), state}
	})
}

func ackJournal(r *adminRun) error {
	name := r.args[0]
	index, err := strconv.ParseUint(r.args[1], 10, 64)
	if err != nil {
		return cli.Usage("", "invalid index %q: want the first log index that the consumer still needs", r.args[1])
	}
	if err := r.Ack(r.ctx, name, index); err != nil {
		return err
	}
	return r.Print(map[string]any{"name": name, "index": index}, func(io.Writer) error { return nil })
}

// tailJournal prints changes in the same format with or without --json.
func tailJournal(r *adminRun, from admin.Position, follow bool) error {
	read := r.Journal
	if follow {
		read = r.FollowJournal
	}
	for change, err := range read(r.ctx, from) {
		if err != nil && follow && r.ctx.Err() != nil {
			break // An interrupt is the normal way to quit.
		}
		if err == nil {
			err = cli.PrintJSONLine(r.Stdout, newChangeLine(&change))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ChangeLine is a change as "cfs admin journal tail" prints it. JSON cannot represent invalid
// UTF-8, so each name is also given in hex.
type ChangeLine struct {
	Index    uint64        `json:"index"`
	N        uint32        `json:"n"`
	Kind     string        `json:"kind"`
	TimeNS   int64         `json:"time_ns"`
	Session  cfs.SessionID `json:"session"`
	UID      uint32        `json:"uid"`
	GID      uint32        `json:"gid"`
	Ino      cfs.Ino       `json:"ino"`
	Was      uint64        `json:"was"`
	Dir      cfs.Ino       `json:"dir,omitempty"`
	Name     string        `json:"name,omitempty"`
	NameHex  string        `json:"name_hex,omitempty"`
	NewDir   cfs.Ino       `json:"new_dir,omitempty"`
	NewName  string        `json:"new_name,omitempty"`
	Other    cfs.Ino       `json:"other,omitempty"`
	NewHex   string        `json:"new_name_hex,omitempty"`
	ValueHex string        `json:"value_hex,omitempty"`
	Flags    uint32        `json:"flags,omitempty"`
	Mask     uint32        `json:"mask,omitempty"`
	Attr     attrDoc       `json:"attr"`
	Extents  []extentDoc   `json:"extents,omitempty"`
}

type attrDoc struct {
	Mode    uint32 `json:"mode"`
	Nlink   uint32 `json:"nlink"`
	UID     uint32 `json:"uid"`
	GID     uint32 `json:"gid"`
	Rdev    uint32 `json:"rdev"`
	Size    uint64 `json:"size"`
	Gen     uint64 `json:"gen"`
	AtimeNS int64  `json:"atime_ns"`
	MtimeNS int64  `json:"mtime_ns"`
	CtimeNS int64  `json:"ctime_ns"`
	BtimeNS int64  `json:"btime_ns"`
}

type extentDoc struct {
	Kind      string   `json:"kind"`
	Off       uint64   `json:"off"`
	Len       uint64   `json:"len"`
	Inline    []byte   `json:"inline,omitempty"` // base64
	Group     cfs.PGID `json:"group,omitempty"`
	Stripe    string   `json:"stripe,omitempty"` // session.counter
	StripeOff uint32   `json:"stripe_off,omitempty"`
	StripeLen uint32   `json:"stripe_len,omitempty"`
}

func newChangeLine(c *cfs.Change) ChangeLine {
	a := &c.Attr
	l := ChangeLine{Index: c.Index, N: c.N, Kind: c.Kind.String(), TimeNS: c.TimeNS, Session: c.Session, UID: c.UID, GID: c.GID,
		Ino: c.Ino, Was: c.Was, Dir: c.Dir, Name: c.Name, NameHex: hex.EncodeToString([]byte(c.Name)),
		NewDir: c.NewDir, NewName: c.NewName, Other: c.Other, NewHex: hex.EncodeToString([]byte(c.NewName)),
		ValueHex: hex.EncodeToString(c.Value), Flags: c.Flags, Mask: uint32(c.Mask),
		Attr: attrDoc{a.Mode, a.Nlink, a.UID, a.GID, a.Rdev, a.Size, a.Gen, a.AtimeNS, a.MtimeNS, a.CtimeNS, a.BtimeNS}}
	for _, x := range c.Extents {
		d := extentDoc{Kind: "hole", Off: x.Off, Len: x.Len, Inline: x.Inline}
		switch x.Kind {
		case cfs.ExtentInline:
			d.Kind = "inline"
		case cfs.ExtentUnwritten:
			d.Kind = "unwritten"
		case cfs.ExtentStripe:
			d.Kind, d.Group, d.StripeOff, d.StripeLen = "stripe", x.PG, x.StripeOff, x.StripeLen
			d.Stripe = fmt.Sprintf("%d.%d", x.Stripe.Session, x.Stripe.Counter)
		}
		l.Extents = append(l.Extents, d)
	}
	return l
}
