package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

const pairHelp = `Pair two sites. Their servers need --site-id and --replication-target, and each site needs its token
from "cfs-conduit token SITE" once.

Run it without --token on the site that has the data; it prints a pairing token. Then run it with
that token on the other site, which must be empty and not mounted. That site copies the files in the
background.

To rebuild a lost site, start it as a new cluster, and use --replace on the surviving one.`

const pairExample = `  site-a$ cfs admin replication pair --conduit-token @site-a.token
  site-b$ cfs admin replication pair --conduit-token @site-b.token --token cfsp1....`

const replicationWaitHelp = `Show the state and the lag of both directions.

With --wait, first make the clients of both sites commit their writes, and wait until each site has
applied the other's changes. The exit status is 1 if that takes longer than the given time.`

const replicationSetHelp = `Change this site's limits or conduit token, or the policy mode of both sites.

With --policies shared, a change to a volume, quota or grant at either site applies to both. Where
the sites differ at the switch, the lower limit and the narrower grant win, and what only one site
has is copied. "cfs admin replication status" lists the differences. The sites must be connected.`

// replicationCommand returns "cfs admin replication".
func (f *adminFlags) replicationCommand() *cobra.Command {
	var wait time.Duration
	var force, autoMerge, merge, setAside bool
	change := func(use, short string, run func(*adminRun) (*admin.ReplicationStatus, error)) *cobra.Command {
		return f.command(use, short, 0, func(r *adminRun) error { return r.printReplication(run(r)) })
	}
	var status *cobra.Command
	status = change("status", "show the state and the lag of both directions", func(r *adminRun) (*admin.ReplicationStatus, error) {
		if wait <= 0 && status.Flags().Changed("wait") {
			return nil, cli.Usage("--wait", "want a positive duration")
		} else if wait > 0 {
			return r.WaitForReplication(r.ctx, wait, r.showProgress)
		}
		return r.ReplicationStatus(r.ctx)
	})
	status.Long = replicationWaitHelp
	status.Flags().DurationVar(&wait, "wait", 0, "wait up to this long until both sites have applied each other's changes")
	pause := change("pause", "stop both directions", func(r *adminRun) (*admin.ReplicationStatus, error) { return r.PauseReplication(r.ctx) })
	resume := change("resume", "end a pause or a clock alarm", func(r *adminRun) (*admin.ReplicationStatus, error) { return r.ResumeReplication(r.ctx, force) })
	resume.Flags().BoolVar(&force, "accept-clock", false, "apply the other site's changes although their times are in the future")
	promote := change("promote", "make this read-only site writable", func(r *adminRun) (*admin.ReplicationStatus, error) {
		return r.PromoteWith(r.ctx, admin.PromoteOptions{Force: force, AutoMerge: autoMerge})
	})
	promote.Flags().BoolVar(&force, "force", false, "also during a sync or after a restore, when files may be missing")
	promote.Flags().BoolVar(&autoMerge, "auto-merge", false, "apply the other site's unsent changes when it returns, instead of holding them")
	resolve := change("resolve", "decide on the changes that are held after a promotion", func(r *adminRun) (*admin.ReplicationStatus, error) {
		if merge == setAside {
			return nil, cli.Usage("resolve", "pass either --merge or --set-aside")
		}
		return r.ResolveHeld(r.ctx, setAside)
	})
	resolve.Flags().BoolVar(&merge, "merge", false, "apply them file by file, which can corrupt a database that has changed since")
	resolve.Flags().BoolVar(&setAside, "set-aside", false, "keep them in a snapshot at their site, and make it a read-only copy of the promoted one")
	demote := change("demote", "make this site read-only", func(r *adminRun) (*admin.ReplicationStatus, error) { return r.Demote(r.ctx) })
	unpair := change("unpair", "end replication for good; this site keeps its files", func(r *adminRun) (*admin.ReplicationStatus, error) { return r.Unpair(r.ctx, force) })
	unpair.Flags().BoolVar(&force, "force", false, "also if the sites may differ")
	cmd := &cobra.Command{Use: "replication", Short: "pair two sites, and manage their replication"}
	cmd.AddCommand(status, pause, resume, promote, resolve, demote, unpair, f.pairCommand(), f.replicationSetCommand(),
		f.command("conflicts", "list the conflicts between the sites, oldest first", 0, listConflicts))
	return cmd
}

// pairCommand returns "cfs admin replication pair".
func (f *adminFlags) pairCommand() *cobra.Command {
	var opt admin.PairOptions
	var idMap string
	var cmd *cobra.Command
	cmd = f.command("pair", "make a pairing token, or join the site that made one", 0, func(r *adminRun) (err error) {
		// An unset shell variable must not turn a join into an invitation, or drop the ID map.
		for _, name := range []string{"token", "id-map"} {
			if flag := cmd.Flag(name); flag.Changed && flag.Value.String() == "" {
				return cli.Usage("--"+name, "the value is empty")
			}
		}
		if opt.IDMap, err = readIDMap(idMap); err != nil {
			return err
		}
		p, err := r.Pair(r.ctx, opt)
		if err != nil {
			return err
		}
		if p.Warning != "" {
			cmd.PrintErrln("warning:", p.Warning)
		}
		return r.PrintLine(p, cmp.Or(p.Token, fmt.Sprintf(`Site %s is paired with %s. Follow the initial sync with "cfs admin replication status".`, p.Site, p.Peer)))
	})
	cmd.Long, cmd.Example = pairHelp, pairExample
	fl := cmd.Flags()
	fl.StringVar(&opt.ConduitToken, "conduit-token", "", "this site's token for the conduit, or @FILE; needed the first time")
	fl.StringVar(&opt.Token, "token", "", "the other site's pairing token, or @FILE")
	fl.StringVar(&idMap, "id-map", "", "`FILE` that maps user and group IDs; both sites need the same one")
	fl.BoolVar(&opt.ReadOnly, "read-only", false, "with --token: refuse changes by this site's clients until it is promoted")
	fl.BoolVar(&opt.Replace, "replace", false, "make a token for a rebuilt site; the present one works until the token is used")
	fl.BoolVar(&opt.Force, "force", false, "with --replace: also during a sync, when files may be missing")
	fl.DurationVar(&opt.TTL, "ttl", 0, "how long the pairing token is valid (default 1h)")
	return cmd
}

// replicationSetCommand returns "cfs admin replication set".
func (f *adminFlags) replicationSetCommand() *cobra.Command {
	var cmd *cobra.Command
	var s admin.ReplicationSettings
	var bandwidth, journal, retained units.Bytes
	var copies uint32
	var policies string
	given := func(flag string, value units.Bytes) *uint64 {
		if !cmd.Flags().Changed(flag) {
			return nil
		}
		return new(uint64(value))
	}
	cmd = f.command("set", "change this site's limits or conduit token, or share policies", 0, func(r *adminRun) error {
		s.Bandwidth, s.JournalSize, s.RetainedData = given("bandwidth", bandwidth), given("journal-size", journal), given("retained-data", retained)
		if cmd.Flags().Changed("conflict-copies") {
			s.ConflictCopies = &copies
		}
		if cmd.Flags().Changed("policies") {
			mode := admin.PolicyMode(policies)
			if mode != admin.PoliciesShared && mode != admin.PoliciesSeparate {
				return cli.Usage("--policies", "invalid mode %q: want shared or separate", policies)
			}
			s.SharePolicies = new(mode == admin.PoliciesShared)
		}
		if cmp.Or(s.Bandwidth, s.JournalSize, s.RetainedData) == nil && s.ConflictCopies == nil && s.SharePolicies == nil && s.ConduitToken == "" {
			return cli.Usage("set", "nothing to change: --help lists the settings")
		}
		return r.printReplication(r.SetReplication(r.ctx, s))
	})
	cmd.Long = replicationSetHelp
	fl := cmd.Flags()
	fl.StringVar(&policies, "policies", "", "`MODE` of volumes, quotas and grants at both sites: shared or separate")
	fl.Var(&bandwidth, "bandwidth", "bytes per second that this site sends; 0 for no limit")
	fl.Var(&journal, "journal-size", "size of the changes to keep for the other site before it needs a sync; 0 for 4GiB")
	fl.Var(&retained, "retained-data", "size of the file data to keep for those changes; 0 for 5 % of the raw capacity")
	fl.Uint32Var(&copies, "conflict-copies", 0, "conflict copies to keep for each name; 0 for 8")
	fl.StringVar(&s.ConduitToken, "conduit-token", "", "a new token for the conduit, or @FILE")
	return cmd
}

// readIDMap returns nil if path is empty. It reads enough of a large file for it to be refused.
func readIDMap(path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, cli.Usage("--id-map", "%v", err)
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, admin.MaxIDMapBytes+1))
	if err != nil {
		return nil, cli.Usage("--id-map", "%v", err)
	}
	return content, nil
}

func (r *adminRun) printReplication(s *admin.ReplicationStatus, err error) error {
	if err != nil {
		return err
	}
	return r.Print(s, func(w io.Writer) error {
		t := cli.NewTable(w, "STATE", string(s.State))
		row := func(title, text string) {
			if text != "" {
				t.Row(title, text)
			}
		}
		row("ALARM", s.Alarm)
		row("site", describeSite(s.Site, s.ReadOnly, s.Paused))
		row("peer", describeSite(s.Peer, s.PeerReadOnly, s.PeerPaused))
		row("conduit", s.Conduit)
		if s.Outgoing.State != "" {
			row("outgoing", s.Outgoing.String())
			row("incoming", s.Incoming.String())
			row("set aside", strings.Join(s.Incoming.SetAsideInodes, ", "))
			row("conflicts", conflictCounts(s.Conflicts))
			row("limits", describeLimits(s.Limits))
		}
		if s.Snapshot != "" {
			row("snapshot", "/.snapshots/"+s.Snapshot+" has the last complete tree")
		}
		if s.UnsentSnapshot != "" {
			row("unsent", "kept in /.snapshots/"+s.UnsentSnapshot+" at the site that made the changes")
		}
		row("policies", describePolicies(s))
		for _, line := range policyDetails(s) {
			row("", line)
		}
		row("ID map", s.IDMap)
		if !s.TokenExpires.IsZero() {
			row("token", "unused, valid until "+s.TokenExpires.Local().Format(time.DateTime))
		}
		if s.LastError != s.Alarm {
			row("last error", s.LastError)
		}
		row("next step", s.NextStep)
		return t.Flush()
	})
}

func describeSite(name string, readOnly, paused bool) string {
	if readOnly {
		name += ", read-only"
	}
	if paused {
		name += ", paused"
	}
	return name
}

// describePolicies returns the policy mode, and whether the sites differ.
func describePolicies(s *admin.ReplicationStatus) string {
	mode, n := string(s.Policies), s.PolicyDifferenceCount
	switch {
	case n > 0 && s.Policies == admin.PoliciesShared:
		return mode + ", " + units.Count(n, "change") + " pending"
	case n > 0:
		return mode + ", " + units.Count(n, "difference")
	case s.Policies == admin.PoliciesSeparate && s.PolicyNote == "":
		return mode + ", no differences"
	}
	return mode
}

// policyDetails returns the lines that follow the policy mode.
func policyDetails(s *admin.ReplicationStatus) []string {
	lines := slices.Clone(s.PolicyDifferences)
	if listed := uint64(len(lines)); s.PolicyDifferenceCount > listed {
		lines = append(lines, fmt.Sprintf("and %d more", s.PolicyDifferenceCount-listed))
	}
	if s.PolicyNote != "" {
		lines = append(lines, s.PolicyNote)
	}
	if s.Policies == admin.PoliciesSeparate && s.PolicyDifferenceCount > 0 {
		lines = append(lines, `"cfs admin replication set --policies shared" merges them; the narrower access wins`)
	}
	return lines
}

func describeLimits(l admin.ReplicationLimits) string {
	bandwidth := "unlimited"
	if l.Bandwidth > 0 {
		bandwidth = units.Format(l.Bandwidth) + "/s"
	}
	return fmt.Sprintf("bandwidth %s, journal %s, retained data %s, conflict copies %d", bandwidth, units.Format(l.JournalSize), units.Format(l.RetainedData), l.ConflictCopies)
}

func conflictCounts(byKind map[string]uint64) string {
	var counts []string
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		if byKind[kind] > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", byKind[kind], kind))
		}
	}
	return cmp.Or(strings.Join(counts, ", "), "none")
}

func listConflicts(r *adminRun) error {
	conflicts, err := r.ReplicationConflicts(r.ctx)
	if err != nil {
		return err
	}
	titles := []string{"TIME", "KIND", "LOST AT", "INODE", "PATH", "KEPT AS, OR CAUSE"}
	return cli.PrintTable(r.Output, "conflicts", conflicts, titles, func(c admin.ReplicationConflict) []any {
		return []any{c.Time.Local().Format(time.DateTime), c.Kind, c.Site, uint64(c.Inode), cmp.Or(c.Path, "-"), cmp.Or(c.Kept, c.Detail, "-")}
	})
}

// printReplicationTraces prints changes that one site has applied for the other, and a waterfall
// of the first.
func printReplicationTraces(w io.Writer, traces *admin.Traces) error {
	if traces.PeerError != "" {
		if err := cli.PrintLines(w, "the other site did not respond: "+traces.PeerError); err != nil {
			return err
		}
	}
	if len(traces.Operations) == 0 {
		return cli.PrintLines(w, "no change was replicated in that time")
	}
	t := cli.NewTable(w, "ID", "FROM", "TO", "TOOK", "LONGEST STAGE", "APPLIED", "VIA", "INODES", "DATA", "FIRST CHANGE")
	name := func(c *admin.ReplicatedChange) string { return cmp.Or(c.Path, fmt.Sprint("inode ", uint64(c.Inode))) }
	for _, o := range traces.Operations {
		c, applied := o.Change, o.Start.Add(time.Duration(o.TookNS)).Local().Format(time.TimeOnly)
		t.Row(o.ID, c.From, c.To, shortTime(o.TookNS), shortTime(o.Longest.TookNS)+" in "+o.Longest.Name, applied, c.Via, c.Inodes, units.Format(c.Bytes), name(c))
	}
	first := &traces.Operations[0]
	c := first.Change
	title := fmt.Sprintf("%s, log index %d at %s and %d at %s:", name(c), c.FromIndex, c.From, c.ToIndex, c.To)
	if err := cmp.Or(t.Flush(), cli.PrintLines(w, "", title)); err != nil {
		return err
	}
	return printWaterfall(w, first)
}
