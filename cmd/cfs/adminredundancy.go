package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	layouts "github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// redundancyDoc is the JSON document of "cfs admin redundancy show" and "set".
type redundancyDoc struct {
	Minimum   string    `json:"minimum"`
	Automatic bool      `json:"automatic"` // the minimum rises as hardware is added
	Layout    layoutDoc `json:"layout"`
	Blocked   string    `json:"blocked"` // why the live devices cannot take writes, or empty
	// AutoGeometry is the geometry that "set auto" would change to, or empty if it is the same.
	AutoGeometry string `json:"auto_geometry"`
}

const redundancyHelp = `Set the minimum redundancy of new data. Writes wait while the live devices cannot provide it.

  auto         what the installed hardware allows; rises when hardware is added
  two-devices  survive any node or any two devices
  node         survive any node
  device       survive any device
  none         write without redundancy if nothing better is possible

The cluster always uses the best layout that it can, and restripes existing data in the background.`

// redundancyCommand returns "cfs admin redundancy".
func (f *adminFlags) redundancyCommand() *cobra.Command {
	show := func(c *cobra.Command, cc *conn, _ []string) error {
		s, err := cc.status(c.Context())
		if err != nil {
			return err
		}
		doc := newRedundancyDoc(s)
		return f.print(c, doc, doc.print)
	}
	set := f.command("set auto|two-devices|node|device|none", "set the minimum redundancy", cobra.ExactArgs(1), func(c *cobra.Command, cc *conn, args []string) error {
		if err := cc.setRedundancy(c.Context(), args[0]); err != nil {
			return err
		}
		return show(c, cc, nil)
	})
	set.Long = redundancyHelp
	cmd := &cobra.Command{Use: "redundancy", Short: "show or set the minimum redundancy"}
	cmd.AddCommand(f.command("show", "show the minimum redundancy and the layout", cobra.NoArgs, show), set)
	return cmd
}

func (c *conn) setRedundancy(ctx context.Context, name string) error {
	if _, _, err := layouts.ParseRedundancy(name); err != nil {
		return cfs.E("", cfs.Usage, err)
	}
	_, err := c.admin(ctx, &wirepb.Admin{Verb: uint32(wire.VerbRedundancySet), Text: name})
	return err
}

func newRedundancyDoc(s *state) *redundancyDoc {
	d := &redundancyDoc{
		Minimum: s.m.Settings.Redundancy.String(), Automatic: s.m.Settings.AutoRedundancy,
		Layout: newLayoutDoc(s), Blocked: layouts.Blocked(s.m),
	}
	auto := *s.m
	auto.Settings.Redundancy = layouts.Automatic(s.m)
	if l := layouts.Target(&auto); l.OK() && !d.Automatic && l.Geometry.String() != d.Layout.Geometry {
		d.AutoGeometry = l.Geometry.String()
	}
	return d
}

func (d *redundancyDoc) print(w io.Writer) error {
	minimum := d.Minimum
	if d.Automatic {
		minimum += " (automatic)"
	}
	t := cli.NewTable(w, "minimum", minimum)
	t.Row("layout", d.Layout.line())
	if d.Blocked != "" {
		t.Row("writes", "blocked: "+d.Blocked)
	}
	if d.AutoGeometry != "" {
		t.Row("hint", fmt.Sprintf(`"cfs admin redundancy set auto" would store data as %s`, d.AutoGeometry))
	}
	return t.Flush()
}
