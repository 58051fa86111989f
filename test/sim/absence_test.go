package sim

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/loss"
)

// awayJob is a mount that is about to be cut off while it works in its own directory.
type awayJob struct {
	*mount
	other    *mount
	dir      cfs.Ino
	recovery string
	heal     func()
}

// withAwayJob runs a scenario, and then checks the state of the site.
func withAwayJob(t *testing.T, p plan, scenario func(*awayJob)) {
	recovery := t.TempDir()
	p.WriteBehind = true
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		j := &awayJob{mount: s.newMountWith(client.Config{RecoveryDir: recovery}), other: s.steady[0], recovery: recovery}
		time.Sleep(time.Second) // It gets its first lease.
		j.dir = j.mkdir(cfs.RootIno, "job")
		j.closeFile("first", "data")
		r.must(j.SyncDir(within(callTimeout), j.dir))
		scenario(j)
		s.checkConsistency()
	})
}

func (j *awayJob) cut() { j.heal = j.site.world.Isolate(j.machine) }

// comeBack ends the outage, and waits for the replay.
func (j *awayJob) comeBack(keepsSession bool) {
	j.heal()
	time.Sleep(8 * time.Second)
	if j.interrupted() == keepsSession {
		j.site.violated("the session was kept: %v", !keepsSession)
	}
}

func (j *awayJob) closeFile(name, data string) {
	j.site.must(j.writeAndClose(within(100*time.Millisecond), j.dir, name, []byte(data)))
}

func (j *awayJob) open(m *mount, name string, flags int) openFile {
	f, err := m.OpenAt(within(callTimeout), root, j.dir, name, flags)
	j.site.must(err)
	return f
}

func (j *awayJob) write(f openFile, data string, off uint64) {
	j.site.must(errorOf(f.WriteAt(within(callTimeout), []byte(data), off)))
}

// want checks the whole directory on both mounts. Each argument is NAME=CONTENT.
func (j *awayJob) want(files ...string) {
	slices.Sort(files)
	for _, m := range []*mount{j.other, j.mount} {
		names, err := m.list(within(callTimeout), j.dir)
		j.site.must(err)
		for i, name := range names {
			data, err := m.readFile(within(callTimeout), j.dir, name)
			j.site.must(err)
			names[i] += "=" + string(data)
		}
		if slices.Sort(names); !slices.Equal(names, files) {
			j.site.violated("%s has %.60q, want %.60q", m.name, names, files)
		}
	}
}

func (j *awayJob) wantRecovered(name, data string) {
	paths, _ := filepath.Glob(filepath.Join(j.recovery, "*", "job", name))
	if len(paths) != 1 {
		j.site.violated("the recovery files of %s are %q", name, paths)
	} else if got, err := os.ReadFile(paths[0]); err != nil || !bytes.Equal(got, []byte(data)) {
		j.site.violated("%s has %.20q (%v), want %.20q", paths[0], got, err, data)
	}
}

func (j *awayJob) wantEIO(call string, err error) {
	if cfs.Errno(err) != syscall.EIO {
		j.site.violated("%s returned %v, want EIO", call, err)
	}
}

func TestReturningClientKeepsWhatOthersOnlyRead(t *testing.T) {
	for _, election := range []string{"none", "before the suspension", "after it"} {
		t.Run(election, func(t *testing.T) {
			withAwayJob(t, threeServers(), func(j *awayJob) {
				s, large := j.site, string(content(1, 0, 100<<10))
				log := j.open(j.mount, "log", os.O_WRONLY|os.O_CREATE|os.O_APPEND)
				j.write(log, "one,", 0)
				s.must(log.Sync(within(callTimeout)))
				j.cut()
				j.write(log, "two,", 0)
				j.closeFile("tmp", large)
				s.must(j.Rename(within(time.Second), root, j.dir, "tmp", j.dir, "result", 0))
				s.must(j.Unlink(within(time.Second), root, j.dir, "first"))
				j.closeFile("done", "")
				if election == "before the suspension" {
					s.replaceLeader()
				}
				s.must(errorOf(j.other.list(within(11*time.Second), j.dir)))
				if election == "after it" {
					s.replaceLeader()
				}
				s.must(errorOf(j.other.readFile(within(2*time.Second), j.dir, "log")))
				s.must(j.other.writeFile(within(time.Second), j.dir, "other", os.O_EXCL, []byte("x")))
				note := j.open(j.other, "log", os.O_WRONLY|os.O_APPEND)
				j.write(note, "note,", 0)
				s.must(errorOf(s.Admin.CreateSnapshot(within(2*time.Second), "/job", "during")))
				j.comeBack(true)
				j.write(log, "three", 0)
				s.must(errors.Join(log.Close(within(callTimeout)), note.Close(within(callTimeout))))
				j.want("done=", "log=one,note,two,three", "other=x", "result="+large)
			})
		})
	}
}

func TestConflictLosesTheFileAndItsDependants(t *testing.T) {
	conflicts := map[string]func(j *awayJob) (left []string){
		"rewritten": func(j *awayJob) []string {
			j.site.must(j.other.writeFile(within(callTimeout), j.dir, "b", os.O_TRUNC, []byte("newer")))
			return []string{"b=newer"}
		},
		"written, and not yet committed": func(j *awayJob) []string {
			j.write(j.open(j.other, "b", os.O_WRONLY), "newer", 0)
			return []string{"b=newer"}
		},
		"removed": func(j *awayJob) []string {
			j.site.must(j.other.Unlink(within(callTimeout), root, j.dir, "b"))
			return nil
		},
	}
	for name, conflict := range conflicts {
		t.Run(name, func(t *testing.T) {
			withAwayJob(t, threeServers(), func(j *awayJob) {
				s := j.site
				b := j.open(j.mount, "b", os.O_WRONLY|os.O_CREATE)
				s.must(b.Sync(within(callTimeout)))
				j.cut()
				j.closeFile("a", "before")
				j.write(b, "older data", 0)
				s.must(b.Close(within(time.Second)))
				j.closeFile("c", "after")
				left := conflict(j)
				j.comeBack(true)
				j.wantEIO("a later marker", j.writeAndClose(within(callTimeout), j.dir, "done", nil))
				j.want(append(left, "a=before", "first=data")...)
				j.wantRecovered("b", "older data")
				j.wantRecovered("c", "after")
				s.wantHealth(admin.Healthy, "has stopped 1 job after a loss")
				if notes, _ := j.client.Losses().Notes(); !slices.ContainsFunc(notes, func(n loss.Note) bool { return n.Path == "/job/b" && n.Copy != "" }) {
					s.violated("the listed losses are %+v", notes)
				}
				j.clearLosses(root)
				j.closeFile("next", "works")
				report := fmt.Sprintf("client %s has lost uncommitted changes to 2 files: /job/b, /job/c", j.name)
				events, err := s.Admin.ListEvents(within(callTimeout), admin.EventFilter{})
				s.must(err)
				if !slices.ContainsFunc(events.Events, func(e admin.Event) bool { return strings.HasPrefix(e.Text, report) }) {
					s.violated("no event names the loss: %v", events.Events)
				}
				s.replaceLeader()
				time.Sleep(2 * time.Second)
				s.wantHealth(admin.Healthy, report)
			})
		})
	}
}

// A job that is restarted on another machine buffers its changes in the same directory.
func TestReplayRecallsTheDirectoryFromItsNextHolder(t *testing.T) {
	withAwayJob(t, threeServers(), func(j *awayJob) {
		j.cut()
		j.closeFile("late", "data")
		j.closeFile("both", "older")
		files := []string{"first=data", "late=data", "both=newer"}
		for i := range 5 {
			j.site.must(j.other.writeFile(within(callTimeout), j.dir, fmt.Sprint(i), 0, nil))
			files = append(files, fmt.Sprint(i, "="))
		}
		heal := j.site.world.Isolate(j.other.machine)
		j.site.must(j.other.writeAndClose(within(time.Second), j.dir, "both", []byte("newer")))
		time.AfterFunc(4*time.Second, heal)
		j.comeBack(true)
		time.Sleep(5 * time.Second)
		j.want(files...)
		j.wantRecovered("both", "older")
	})
}

func TestMarkerIsLostWithTheRenameBeforeIt(t *testing.T) {
	withAwayJob(t, threeServers(), func(j *awayJob) {
		a, err := j.Lookup(within(callTimeout), root, j.dir, "first")
		j.site.must(err)
		j.cut()
		j.closeFile("tmp", "new")
		j.site.must(j.Rename(within(time.Second), root, j.dir, "tmp", j.dir, "first", 0))
		j.closeFile("done", "yes")
		j.site.must(errorOf(j.other.list(within(callTimeout), j.dir)))
		j.site.must(j.other.SetAttr(within(callTimeout), root, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o600}))
		j.comeBack(true)
		j.wantEIO("a later marker", j.writeAndClose(within(callTimeout), j.dir, "done", nil))
		j.want("first=data", "tmp=new")
		j.wantRecovered("done", "yes")
	})
}

func TestLateUnlinkSparesNewerData(t *testing.T) {
	withAwayJob(t, threeServers(), func(j *awayJob) {
		j.cut()
		j.site.must(j.Unlink(within(time.Second), root, j.dir, "first"))
		j.closeFile("second", "data")
		j.site.must(j.other.writeFile(within(callTimeout), j.dir, "first", 0, []byte("newer")))
		j.comeBack(true)
		j.wantEIO("fsync of the directory", j.SyncDir(within(callTimeout), j.dir))
		j.want("first=newer", "second=data")
		j.wantEIO("a later write", j.writeAndClose(within(callTimeout), j.dir, "first", []byte("newest")))
		j.clearLosses(root)
		j.site.must(j.writeAndClose(within(callTimeout), j.dir, "first", []byte("newest")))
		j.want("first=newest", "second=data")
	})
}

func TestBrokenLockFileFencesItsHolder(t *testing.T) {
	for _, committed := range []bool{true, false} {
		t.Run(fmt.Sprint("committed=", committed), func(t *testing.T) {
			withAwayJob(t, threeServers(), func(j *awayJob) {
				s := j.site
				protected := j.open(j.mount, "first", os.O_WRONLY)
				s.must(protected.Sync(within(callTimeout)))
				if !committed {
					j.cut()
				}
				lock := j.open(j.mount, "lock", os.O_WRONLY|os.O_CREATE|os.O_EXCL)
				if committed {
					s.must(lock.Sync(within(callTimeout)))
					j.cut()
					s.must(j.other.Unlink(within(callTimeout), root, j.dir, "lock"))
				}
				j.write(protected, "late", 0)
				s.must(j.other.writeFile(within(callTimeout), j.dir, "lock", os.O_EXCL, nil))
				s.must(j.other.Unlink(within(callTimeout), root, j.dir, "lock"))
				j.comeBack(false)
				j.wantEIO("fsync", protected.Sync(within(callTimeout)))
				j.want("first=data")
				j.wantRecovered("first", "late")
			})
		})
	}
}

func TestClaimsAreCommittedInContestedDirectory(t *testing.T) {
	claims := map[string]func(j *awayJob) error{
		"create": func(j *awayJob) error {
			return errorOf(j.OpenAt(within(2*time.Second), root, j.dir, "lock", os.O_WRONLY|os.O_CREATE|os.O_EXCL))
		},
		"mkdir":   func(j *awayJob) error { return errorOf(j.Mkdir(within(2*time.Second), root, j.dir, "lock", 0o755)) },
		"symlink": func(j *awayJob) error { return j.Symlink(within(2*time.Second), root, j.dir, "lock", "owner") },
		"rename": func(j *awayJob) error {
			return j.Rename(within(2*time.Second), root, j.dir, "plain", j.dir, "lock", cfs.RenameNoreplace)
		},
	}
	for name, claim := range claims {
		t.Run(name, func(t *testing.T) {
			withAwayJob(t, threeServers(), func(j *awayJob) {
				j.site.must(j.other.writeFile(within(callTimeout), j.dir, "rival", 0, nil))
				j.site.replaceLeader()
				time.Sleep(15 * time.Second)
				for i := range 5 { // It gets the directory's lease again.
					j.closeFile(fmt.Sprint(i), "data")
				}
				j.site.must(j.SyncDir(within(callTimeout), j.dir))
				j.cut()
				j.closeFile("plain", "is still buffered")
				if claim(j) == nil {
					j.site.violated("the claim has succeeded without the cluster")
				}
				j.comeBack(true)
			})
		})
	}
}

// The ranks of a job write one checkpoint under range leases, and their switch restarts.
func TestStridedWritersSurviveSwitchRestart(t *testing.T) {
	const ranks, records, size = 3, 12, 4096
	withAwayJob(t, threeServers(), func(j *awayJob) {
		s, data := j.site, content(2, 0, ranks*records*size)
		s.must(j.other.writeFile(within(callTimeout), j.dir, "checkpoint", 0, nil))
		var mounts []*mount
		var files []openFile
		for range ranks {
			m := s.newMount()
			mounts, files = append(mounts, m), append(files, j.open(m, "checkpoint", os.O_WRONLY))
		}
		time.Sleep(time.Second)
		var heal []func()
		for i := range ranks * records {
			if i == ranks*(records-3) {
				for _, m := range mounts {
					heal = append(heal, s.world.Isolate(m.machine))
				}
			}
			j.write(files[i%ranks], string(data[i*size:][:size]), uint64(i*size))
		}
		time.Sleep(12 * time.Second)
		s.must(errorOf(j.other.readFile(within(time.Second), j.dir, "checkpoint")))
		for _, fn := range heal {
			fn()
		}
		for _, f := range files {
			s.must(f.Close(within(callTimeout)))
		}
		j.want("first=data", "checkpoint="+string(data))
	})
}
