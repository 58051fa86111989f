package gatewaybench

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestJobsAndBases(t *testing.T) {
	program := filepath.Join(t.TempDir(), "cfs-s3")
	if err := os.WriteFile(program, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	opt := Options{Cfs: program, LargeBytes: minFileBytes, Depth: 1, Runtime: time.Second}
	// list returns each job as op/engine, followed by the position of its base.
	list := func(b *Bench, err error) string {
		if err != nil {
			return err.Error()
		}
		var jobs []string
		for _, j := range b.Jobs {
			jobs = append(jobs, strings.TrimSuffix(fmt.Sprintf("%s/%s:%d", j.Op, j.Engine, slices.Index(b.Jobs, j.Base)), ":-1"))
		}
		return strings.Join(jobs, " ")
	}
	for _, test := range []struct{ got, want string }{
		{list(NFS(opt, "")), "write/sdk write/gateway:0 read/sdk read/gateway:2 create/gateway lookup/gateway getattr/gateway"},
		{list(NFS(opt, program)), "write/sdk write/ganesha write/gateway:1 read/sdk read/ganesha read/gateway:4 " +
			"create/ganesha create/gateway:6 lookup/ganesha lookup/gateway:8 getattr/ganesha getattr/gateway:10"},
		{list(S3(opt, "", PageKeys, 1)), "put/gateway get/gateway put-4k/gateway get-4k/gateway complete/gateway list-small/gateway list-large/gateway"},
		{list(S3(opt, program, 0, 1)), "put/versitygw put/gateway:0 get/versitygw get/gateway:2 " +
			"put-4k/versitygw put-4k/gateway:4 get-4k/versitygw get-4k/gateway:6 complete/gateway"},
		{list(SMB(opt, program, 1)), "write/plain write/module:0 read/plain read/module:2 clone/module create-first/plain create-first/module:5 " +
			"create-empty/plain create-empty/module:7 create-large/plain:7 create-large/module:8 " +
			"shared-empty/plain shared-empty/module:11 shared-large/plain:11 shared-large/module:12"},
		{list(NFS(Options{LargeBytes: minFileBytes}, "")), "--depth: invalid value 0: want 1 to 128"},
		{list(S3(opt, "", 1, 1)), "--keys: invalid value 1: want 0, or at least 1000"},
		{list(SMB(opt, program, 0)), "--files: invalid value 0: want at least 1"},
	} {
		if test.got != test.want {
			t.Errorf("got  %s\nwant %s", test.got, test.want)
		}
	}
}

func TestRepeat(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &jobRun{Options: Options{Depth: 4, Runtime: time.Second}}
		err := r.repeat(func(int) error { time.Sleep(300 * time.Millisecond); return nil })
		if s := r.sample; err != nil || s.Ops != 16 || s.Elapsed != 1200*time.Millisecond {
			t.Errorf("got %+v, %v, want 16 operations in 1.2 s", s, err)
		}
	})
}

func TestEachBlock(t *testing.T) {
	r := &jobRun{Options: Options{Depth: 3, LargeBytes: 4 * blockBytes}}
	var calls [4]int
	err := r.eachBlock(func(_ int, off int64) error { calls[off/blockBytes]++; return nil })
	if err != nil || calls != [4]int{1, 1, 1, 1} || r.sample.Bytes != 4*blockBytes {
		t.Errorf("got calls %v, %+v, %v", calls, r.sample, err)
	}
}

func TestFailedJobCleansUpInReverse(t *testing.T) {
	r := &jobRun{Options: Options{Depth: 2, Runtime: time.Hour}}
	r.cleanup(func() error { return errors.New("mount") })
	r.cleanup(func() error { return errors.New("server") })
	_, err := r.finish(r.repeat(func(i int) error {
		if i == 5 {
			return errors.New("request")
		}
		return nil
	}))
	if want := "request\nserver\nmount"; fmt.Sprint(err) != want {
		t.Errorf("got %q, want %q", err, want)
	}
}

func TestPeerRunsUntilTheJobEnds(t *testing.T) {
	r, peer := new(jobRun), exec.Command("sleep", "60")
	sample, err := r.finish(r.startPeer(t.Context(), peer, os.Getpid(), func() bool { return true }))
	if err != nil || sample.ServerBytes == 0 || peer.ProcessState.String() != "signal: killed" {
		t.Errorf("got %+v, %v; the peer's state is %v", sample, err, peer.ProcessState)
	}
	r = new(jobRun)
	_, err = r.finish(r.startPeer(t.Context(), exec.Command("false"), os.Getpid(), func() bool { return false }))
	if !errors.Is(err, cfs.Unavailable) {
		t.Errorf("a peer that exits: got %v, want Unavailable", err)
	}
}
