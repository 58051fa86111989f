package admincmd

import (
	"bufio"
	"cmp"
	"encoding/hex"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// ScanLine is a line of "cfs admin scan". Inode numbers are strings, because they can exceed the
// precision of a float64. A name that is not UTF-8 also appears in hexadecimal.
type ScanLine struct {
	Ino       cfs.Ino      `json:"ino,string"`
	Gen       uint64       `json:"gen"`
	Volume    cfs.VolumeID `json:"volume"`
	Mode      uint32       `json:"mode"`
	Nlink     uint32       `json:"nlink"`
	UID       uint32       `json:"uid"`
	GID       uint32       `json:"gid"`
	Size      uint64       `json:"size"`
	Blocks    uint64       `json:"blocks"`
	AtimeNS   int64        `json:"atime_ns"`
	MtimeNS   int64        `json:"mtime_ns"`
	CtimeNS   int64        `json:"ctime_ns"`
	BtimeNS   int64        `json:"btime_ns"`
	Links     []scanLink   `json:"links"`
	Target    string       `json:"target,omitempty"`
	TargetHex string       `json:"target_hex,omitempty"`
	Xattrs    []scanXattr  `json:"xattrs,omitempty"`
}

type scanLink struct {
	Dir     cfs.Ino `json:"dir,string"`
	Name    string  `json:"name"`
	NameHex string  `json:"name_hex,omitempty"`
}

type scanXattr struct {
	Name     string `json:"name"`
	NameHex  string `json:"name_hex,omitempty"`
	ValueHex string `json:"value_hex"`
}

// hexUnlessUTF8 returns "" for a string that JSON can represent.
func hexUnlessUTF8(s string) string {
	if utf8.ValidString(s) {
		return ""
	}
	return hex.EncodeToString([]byte(s))
}

func newScanLine(n *cfs.ScannedInode) ScanLine {
	a := &n.Attr
	line := ScanLine{
		Ino: a.Ino, Gen: a.Gen, Volume: a.Volume, Mode: a.Mode, Nlink: a.Nlink, UID: a.UID, GID: a.GID, Size: a.Size, Blocks: a.Blocks,
		AtimeNS: a.AtimeNS, MtimeNS: a.MtimeNS, CtimeNS: a.CtimeNS, BtimeNS: a.BtimeNS,
		Links: []scanLink{}, Target: n.Target, TargetHex: hexUnlessUTF8(n.Target),
	}
	for _, l := range n.Links {
		line.Links = append(line.Links, scanLink{l.Dir, l.Name, hexUnlessUTF8(l.Name)})
	}
	for _, x := range n.Xattrs {
		line.Xattrs = append(line.Xattrs, scanXattr{x.Name, hexUnlessUTF8(x.Name), hex.EncodeToString(x.Value)})
	}
	return line
}

// scanCommand returns "cfs admin scan".
func (f *adminFlags) scanCommand() *cobra.Command {
	var opt admin.ScanOptions
	const short = "print all inodes, or those in snapshot NAME of PATH, one JSON object per line"
	cmd := f.pathCommand("scan [PATH NAME]", short, 0, func(r *adminRun, dir string) error {
		if dir != "" {
			s, err := r.Snapshot(r.ctx, dir, r.args[1])
			if err != nil {
				return err
			}
			opt.Snapshot = s.ID
		}
		out := bufio.NewWriter(r.Stdout)
		for n, err := range r.Scan(r.ctx, opt) {
			if err == nil {
				err = cli.PrintJSONLine(out, newScanLine(&n))
			}
			if err != nil {
				return cmp.Or(err, out.Flush())
			}
		}
		return out.Flush()
	})
	cmd.Args = func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return cobra.ExactArgs(2)(c, args)
	}
	cmd.Flags().Uint64Var(&opt.AboveGen, "above-gen", 0, "print only inodes that changed after this generation or snapshot ID")
	cmd.Flags().BoolVar(&opt.Xattrs, "xattrs", false, "include extended attributes")
	return cmd
}
