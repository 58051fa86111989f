package sim

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

var wholeFile = cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: 1, End: cfs.MaxLockEnd}

// leaveDirty opens a file in the root directory, and writes data without committing it.
func (m *mount) leaveDirty(name string, data []byte) openFile {
	f, err := m.OpenAt(within(callTimeout), root, cfs.RootIno, name, os.O_RDWR|os.O_CREATE)
	m.site.must(err)
	m.site.must(f.SetLock(within(callTimeout), wholeFile, false))
	_, err = f.WriteAt(within(callTimeout), data, 0)
	m.site.must(err)
	return f
}

func (s *site) replaceLeader() {
	leader, _ := s.leader()
	s.must(leader.Stop())
	leader.Start()
	s.awaitHealthy()
}

// Other clients' work, a snapshot and an election are no reasons to end a silent session, and it
// delays none of them.
func TestOutageLosesNothing(t *testing.T) {
	p := threeServers()
	p.WriteBehind, p.Restripe, p.TLS = false, true, true
	simulate(t, p, func(r *run) {
		s, data := r.sites[0], content(1, 0, 100<<10)
		silent, other := s.steady[0], s.steady[1]
		for _, name := range []string{"existing", "unrelated"} {
			r.must(s.steady[2].writeFile(within(callTimeout), cfs.RootIno, name, 0, []byte("old")))
		}
		files := []openFile{silent.leaveDirty("new", data), silent.leaveDirty("existing", data)}
		heal := r.world.Isolate(silent.machine)
		time.Sleep(noticeTime)
		if err := files[0].Close(within(time.Second)); err == nil {
			r.violated("close did not wait for its commit")
		}
		s.replaceLeader()
		r.must(other.writeFile(within(time.Second), cfs.RootIno, "unrelated", 0, data))
		_, err := s.Admin.CreateSnapshot(within(2*time.Second), "/", "during")
		r.must(err)
		report, err := fsck.Run(within(callTimeout), s.Admin, fsck.Options{})
		r.must(err)
		r.must(report.Err())
		time.Sleep(20 * time.Second)
		heal()
		r.must(files[1].Sync(within(callTimeout)))
		time.Sleep(3 * time.Second)
		s.replaceLeader() // It must know that the session has resumed.
		other.wantContent("new", data)
		other.wantContent("existing", data)
		s.checkSessions()
		s.checkConsistency()
	})
}

func TestContestedSessionLeavesRecoveryFiles(t *testing.T) {
	contests := map[string]func(*site) error{
		"write": func(s *site) error {
			return s.steady[1].writeFile(within(time.Second), cfs.RootIno, "file", 0, []byte("old"))
		},
		"lock": func(s *site) error {
			return s.steady[1].withFile(within(time.Second), cfs.RootIno, "file", os.O_RDONLY, func(f openFile) error {
				shared := wholeFile
				shared.Type = cfs.LockRead
				return f.SetLock(within(time.Second), shared, false)
			})
		},
		"limit": func(*site) error {
			time.Sleep(sessionLimit + time.Second)
			return nil
		},
	}
	for name, contest := range contests {
		t.Run(name, func(t *testing.T) {
			dir, data := t.TempDir(), content(1, 0, 100<<10)
			var log bytes.Buffer
			p := threeServers()
			p.WriteBehind, p.TLS, p.Library = false, true, true
			simulate(t, p, func(r *run) {
				s := r.sites[0]
				silent := s.newMountWith(client.Config{RecoveryDir: dir, Logger: slog.New(slog.NewTextHandler(&log, nil))})
				r.must(s.steady[0].writeFile(within(callTimeout), cfs.RootIno, "file", 0, []byte("old")))
				f := silent.leaveDirty("file", data)
				heal := r.world.Isolate(silent.machine)
				time.Sleep(noticeTime)
				s.replaceLeader()
				r.must(contest(s))
				heal()
				want := cfs.NoSession
				if name == "write" {
					want = cfs.Superseded
				}
				if err := f.Sync(within(callTimeout)); !errors.Is(err, want) || silent.interrupted() != (want == cfs.NoSession) {
					r.violated("fsync returned %v, want %v; session lost: %t", err, want, silent.interrupted())
				}
				time.Sleep(time.Second)
				s.steady[2].wantContent("file", []byte("old"))
			})
			logged := regexp.MustCompile(`path=/file .*recovery_file=(\S+)`).FindStringSubmatch(log.String())
			if logged == nil {
				t.Fatalf("the log names no recovery file:\n%s", &log)
			}
			saved, err := os.ReadFile(logged[1])
			info, statErr := os.Stat(filepath.Dir(logged[1]))
			if err != nil || statErr != nil || !bytes.Equal(saved, data) || info.Mode().Perm() != 0o700 {
				t.Errorf("the recovery file has %d of %d bytes (%v), in %v (%v)", len(saved), len(data), err, info, statErr)
			}
		})
	}
}

func TestWaitForOneClientDelaysNoOtherFile(t *testing.T) {
	p := threeServers()
	p.WriteBehind, p.Library = false, true // A kernel holds the directory's lock during the lookup.
	simulate(t, p, func(r *run) {
		s, data := r.sites[0], content(1, 0, 100<<10)
		s.steady[0].leaveDirty("file", data)
		time.AfterFunc(8*time.Second, r.world.Isolate(s.steady[0].machine))
		r.workers.Go(func() { s.steady[1].wantContent("file", data) })
		time.Sleep(2 * time.Second) // Its read lease on the directory expires.
		for i := range 40 {
			r.must(s.steady[1].writeFile(within(50*time.Millisecond), cfs.RootIno, fmt.Sprint(i), 0, data[:10]))
			time.Sleep(100 * time.Millisecond)
		}
		s.wantHealth(admin.Healthy, fmt.Sprintf("%s (session %d) is holding up a recall", s.steady[0].name, s.steady[0].session))
		r.workers.Wait()
	})
}
