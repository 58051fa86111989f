package simfs

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const top = "/simulated"

func mount(t *testing.T) *FS {
	s := New(top, 1<<20)
	t.Cleanup(hostfs.Mount(top, s))
	return s
}

func write(path, content string, flag int, sync bool) error {
	f, err := hostfs.OpenFile(path, os.O_WRONLY|os.O_CREATE|flag, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err = f.Write([]byte(content)); err == nil && sync {
		err = f.Sync()
	}
	return err
}

// describe returns the names and contents below a path.
func describe(path string) string {
	entries, err := hostfs.ReadDir(path)
	if err != nil {
		data, _ := hostfs.ReadFile(path)
		return string(slices.Compact(data))
	}
	var parts []string
	for _, e := range entries {
		parts = append(parts, e.Name()+"="+describe(path+"/"+e.Name()))
	}
	return fmt.Sprint(parts)
}

func TestPowerCut(t *testing.T) {
	const a, b = top + "/a", top + "/b"
	sectors := func(s string) string { return strings.Repeat(s, 2*sectorBytes) }
	for name, c := range map[string]struct {
		change func() error
		want   []string
	}{
		"unsynced overwrite":  {func() error { return write(a, sectors("y"), 0, false) }, []string{"[a=x]", "[a=xy]", "[a=y]", "[a=yx]"}},
		"synced overwrite":    {func() error { return write(a, sectors("y"), 0, true) }, []string{"[a=y]"}},
		"unsynced name":       {func() error { return write(b, "y", 0, true) }, []string{"[a=x b=y]", "[a=x]"}},
		"unsynced content":    {func() error { return errors.Join(write(b, "yz", 0, false), durable.SyncDir(top)) }, []string{"[a=x b=]", "[a=x b=y]", "[a=x b=yz]"}},
		"ordered names":       {func() error { return errors.Join(hostfs.Rename(a, b), hostfs.Mkdir(a, 0o700)) }, []string{"[a=[] b=x]", "[a=x]", "[b=x]"}},
		"durable replacement": {func() error { return durable.Replace(a, []byte("y")) }, []string{"[a=y]"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := mount(t)
			if err := errors.Join(durable.Replace(a, []byte(sectors("x"))), c.change()); err != nil {
				t.Fatal(err)
			}
			before, killed := describe(top), s.AfterKill()
			if hostfs.Mount(top, killed); describe(top) != before {
				t.Errorf("a kill left %s, want %s", describe(top), before)
			}
			seen, rng := map[string]bool{}, rand.New(rand.NewPCG(1, 1))
			for range 200 {
				hostfs.Mount(top, killed.AfterPowerCut(rng))
				seen[describe(top)] = true
			}
			if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, c.want) {
				t.Errorf("power cuts left %q, want %q", got, c.want)
			}
		})
	}
}

func TestAgreesWithOperatingSystem(t *testing.T) {
	mount(t)
	transcript := func(dir string) (errnos []syscall.Errno, tree string) {
		first, _ := hostfs.Open(dir)
		second, _ := hostfs.Open(dir)
		defer second.Close()
		const lock = syscall.LOCK_EX | syscall.LOCK_NB
		for _, err := range []error{
			hostfs.Flock(first, lock), hostfs.Flock(second, lock), first.Close(), hostfs.Flock(second, lock),
			write(dir+"/d/f", "x", 0, false), hostfs.MkdirAll(dir+"/d/e", 0o700), hostfs.Mkdir(dir+"/d", 0o700),
			write(dir+"/d/f", "abc", 0, false), write(dir+"/d/f", "x", os.O_EXCL, false), write(dir+"/d", "x", 0, false),
			write(dir+"/d/f/g", "x", 0, false), hostfs.Link(dir+"/d/f", dir+"/g"), hostfs.Link(dir+"/d/f", dir+"/g"),
			write(dir+"/d/f", "y", os.O_TRUNC, false), hostfs.Remove(dir + "/d"), hostfs.Rename(dir+"/g", dir+"/d"),
			hostfs.Rename(dir+"/d/e", dir+"/e"), hostfs.RemoveAll(dir + "/d"), hostfs.RemoveAll(dir + "/d"), hostfs.Remove(dir + "/d"),
		} {
			errno, _ := errors.AsType[syscall.Errno](err)
			errnos = append(errnos, errno)
		}
		return errnos, describe(dir)
	}
	if got, want := fmt.Sprintln(transcript(top)), fmt.Sprintln(transcript(t.TempDir())); got != want {
		t.Errorf("simulated: %sreal: %s", got, want)
	}
}

func TestFullDiskAllowsOnlyOverwrites(t *testing.T) {
	s := mount(t)
	s.Fill(2)
	if err := errors.Join(write(top+"/a", "ab", 0, true), write(top+"/a", "cd", 0, true)); err != nil || s.RanOutOfSpace() {
		t.Fatalf("writes that fit: %v", err)
	}
	if err := write(top+"/a", "efg", 0, true); !errors.Is(err, syscall.ENOSPC) || !s.RanOutOfSpace() {
		t.Errorf("growing a file: %v, want ENOSPC", err)
	}
}
