package permissions

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var (
	rounds = flag.Int("permissions.rounds", 15, "trials for each operation")
	seed   = flag.Uint64("permissions.seed", 1, "seed of the trials")
)

// bucket is the directory that holds those of the trials.
const bucket = "trials"

// frontEnd is a way to reach the cluster.
type frontEnd struct {
	name  string
	lacks []operation // that its protocol does not have
	// apply attempts a trial's change in a directory, whose path is relative to the cluster's root.
	apply func(tr *trial, dir string) error
	// refuses reports whether an error is one of permissions.
	refuses func(error) bool
}

// result is the outcome of a trial through one front end.
type result struct {
	done   bool
	rights []string
}

func TestFrontEndsAgreeWithMount(t *testing.T) {
	testkit.Long(t)
	harness.SMBModule(t) // A first build can outlast the mount's time limit.
	testkit.Build(t, "cfs-s3")
	if harness.InNamespaces(t) {
		return
	}
	addAccounts(t)
	c := harness.Start(t, nil)
	m, err := c.Mount(t.Context(), "a")
	must(t, err)
	for _, dir := range []string{filepath.Dir(c.Dir()), c.Dir()} {
		must(t, os.Chmod(dir, 0o711))
	}
	must(t, os.Mkdir(filepath.Join(m.Point, bucket), 0o755))
	gateway := harness.StartNFS(t, c, "nfs", "", harness.ExportAll)
	s := &suite{t: t, point: m.Point, mount: mountFrontEnd(m.Point), counts: map[string]int{}, others: []frontEnd{
		nfs3FrontEnd(t, gateway.Addr), nfs4FrontEnd(t, gateway.Addr), smbFrontEnd(t, c, m.Point), s3FrontEnd(t, c),
	}}
	for _, tr := range knownTrials {
		s.run(tr)
	}
	r := harness.NewRand(*seed, 0)
	for range *rounds {
		for _, op := range operations {
			s.run(randomTrial(r, op))
		}
	}
	for _, d := range differences {
		t.Logf("%v %s (%d times): %s", d.frontEnds, d.verdict, s.counts[d.reason], d.reason)
	}
	for _, f := range s.others {
		t.Logf("%s made %d changes and refused %d", f.name, s.counts[f.name+" true"], s.counts[f.name+" false"])
	}
}

// knownTrials once showed faults, so every run has them.
var knownTrials = func() (trials []*trial) {
	mode := func(owner, group, other uint32) acl {
		return acl{{tagOwner, owner}, {tagOwningGroup, group}, {tagOther, other}}
	}
	team := acl{{tagOwner, 6}, {tagOwningGroup, 0}, {tagGroup, 6, 3001}, {tagMask, 6}, {tagOther, 0}}
	caller := users[0]
	closed, scratch := inode{access: mode(7, 5, 5), isDir: true}, inode{access: mode(7, 7, 7), special: 0o1000, isDir: true}
	shared := inode{gid: 3001, access: mode(7, 7, 5), special: 0o2000, isDir: true}
	teamDir := inode{uid: caller.id, access: mode(7, 5, 5), defaults: team, isDir: true}
	own, teamFile := inode{uid: caller.id, gid: caller.id, access: mode(6, 4, 0)}, inode{uid: caller.id, access: team}
	readableTeamFile := inode{uid: caller.id, access: slices.Clone(team)}
	readableTeamFile.access[1][1] = 4
	for _, tr := range []trial{
		{op: opChown, dir: closed, old: scratch, owner: caller},
		{op: opDelete, dir: closed, old: scratch},
		{op: opMkdir, dir: scratch, old: own},
		{op: opMkdir, dir: shared, old: own},
		{op: opCreate, dir: teamDir, old: own},
		{op: opAddExec, dir: teamDir, old: teamFile},
		{op: opCopy, dir: teamDir, old: own},
		{op: opChmod, dir: teamDir, old: teamFile, mode: 0o700},
		{op: opChmod, dir: teamDir, old: teamFile, mode: 0o600},
		{op: opChmod, dir: teamDir, old: readableTeamFile, mode: 0o640},
		{op: opChmod, dir: teamDir, old: readableTeamFile, mode: 0o440},
	} {
		tr.caller = caller
		trials = append(trials, &tr)
	}
	return trials
}()

type suite struct {
	t      *testing.T
	point  string
	mount  frontEnd
	others []frontEnd
	dirs   int
	counts map[string]int // of accepted differences by reason, and of results by front end
}

// attempt builds a new directory for a trial, and applies its change unless f is nil.
func (s *suite) attempt(f *frontEnd, tr *trial) (r result) {
	s.dirs++
	dir := fmt.Sprint(bucket, "/", s.dirs)
	tr.build(s.t, filepath.Join(s.point, dir))
	if f != nil {
		err := f.apply(tr, dir)
		if err != nil && !f.refuses(err) {
			s.t.Errorf("%s fails with %v\n%v", f.name, err, tr)
		}
		r.done = err == nil
		if tr.op == opDelete { // S3 reports success if the key is no object.
			_, err := os.Lstat(filepath.Join(s.point, dir, oldName))
			r.done = err != nil
		}
		s.counts[fmt.Sprint(f.name, " ", r.done)]++
	}
	r.rights = rights(s.t, filepath.Join(s.point, dir))
	return r
}

func (s *suite) run(tr *trial) {
	before, want := s.attempt(nil, tr), s.attempt(&s.mount, tr)
	for _, f := range s.others {
		if slices.Contains(f.lacks, tr.op) {
			continue
		}
		got, reference := s.attempt(&f, tr), want.rights
		judge := func(v verdict, details []string) {
			i := slices.IndexFunc(differences, func(d difference) bool { return d.covers(f.name, v, tr) })
			if i < 0 {
				s.t.Errorf("%s %s %q\n%v", f.name, v, details, tr)
			} else {
				s.counts[differences[i].reason]++
			}
		}
		switch {
		case want.done && !got.done:
			judge(refusesChange, nil)
			reference = before.rights
		case got.done && !want.done && !tr.keepsOwner():
			judge(allowsChange, nil)
		}
		more, less := without(got.rights, reference), without(reference, got.rights)
		if tr.op == opReplace {
			// A new file on the mount is the caller's alone. Others may keep the access that they had.
			isCallers := func(right string) bool { return strings.HasPrefix(right, fmt.Sprint(tr.caller.id, " ")) }
			more, less = slices.DeleteFunc(without(more, before.rights), isCallers), slices.DeleteFunc(less, isCallers)
		}
		if len(more) > 0 {
			judge(givesMore, more)
		}
		if len(less) > 0 {
			judge(givesLess, less)
		}
	}
}

// keepsOwner reports whether the trial sets the present owner or group. That changes nothing.
func (tr *trial) keepsOwner() bool {
	return map[operation]bool{opChown: tr.owner.id == tr.old.uid, opChgrp: tr.group == tr.old.gid}[tr.op]
}

func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(item string) bool { return slices.Contains(others, item) })
}
