package supervisor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

const recordSuffix = ".json"

// table is the durable list of a class's generations, which all its supervisors share.
type table struct {
	generation.Class
	want settings // from this supervisor's flags
}

// numbers returns the generations that have a record or a mount, in ascending order.
func (t table) numbers(mounts []mountinfo.Mount) (numbers []int, _ error) {
	entries, err := os.ReadDir(t.Dir)
	for _, entry := range entries {
		name, isRecord := strings.CutSuffix(entry.Name(), recordSuffix)
		if class, number, ok := generation.Parse(filepath.Join(t.Dir, name)); ok && isRecord && class == t.Class {
			numbers = append(numbers, number)
		}
	}
	for _, m := range generation.Mounts(mounts, t.Dir) {
		if m.Class == t.Class {
			numbers = append(numbers, m.Number)
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), err
}

func (t table) list() ([]int, error) {
	mounts, err := mountinfo.Read()
	numbers, listErr := t.numbers(mounts)
	return numbers, cmp.Or(err, listErr)
}

func (t table) hasRecord(number int) bool {
	_, err := os.Stat(t.Point(number) + recordSuffix)
	return err == nil
}

func (t table) save(number int, s settings) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return durable.Replace(t.Point(number)+recordSuffix, text)
}

// load returns the settings of a generation.
func (t table) load(number int) (s settings, _ error) {
	file := t.Point(number) + recordSuffix
	text, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		// This pod's options may be invalid, and a takeover inherits those of the running daemon.
		s = t.want
		s.Options = nil
		return t.infer(number, s)
	}
	if err = cmp.Or(err, json.Unmarshal(text, &s)); err != nil {
		return s, fmt.Errorf("read %s: %w", file, err)
	}
	return s, nil
}

// infer returns the settings of a mount of release 0.3.0, which has no record. It takes those that
// the mount does not show from like.
func (t table) infer(number int, like settings) (settings, error) {
	m, mounted, err := mountinfo.At(t.Point(number))
	if !mounted {
		return like, cmp.Or(err, os.ErrNotExist)
	}
	saved, err := mountkeep.ReadSettings(m.Dev)
	if err != nil {
		return like, err
	}
	s := like.withFixed(saved.Fixed)
	servers, _, _ := strings.Cut(m.Source, ":"+s.Path)
	s.Servers = strings.Split(strings.TrimSuffix(servers, ":"), ",")
	return s, nil
}

// choice is the generation with a supervisor's own settings.
type choice struct {
	number    int
	settings  settings
	enrolment enrolment
	unpin     func()
}

// choose finds or adds the generation with the wanted settings, and pins it.
func (t table) choose(ctx context.Context, e enrolment) (c *choice, err error) {
	unlock, err := t.LockTable()
	if err != nil {
		return nil, err
	}
	defer unlock()
	numbers, err := t.list()
	current, currentErr := t.Current()
	if err := cmp.Or(err, currentErr); err != nil {
		return nil, err
	}
	previous := e.base
	if s, err := t.load(current); err == nil {
		previous = s.IdentityDir
	}
	c = &choice{number: -1, settings: t.want, enrolment: e}
	if c.settings.IdentityDir, err = e.identify(ctx, previous); err != nil {
		return nil, err
	}
	for _, number := range numbers {
		s, err := t.load(number)
		if !t.hasRecord(number) {
			s, err = t.infer(number, c.settings)
		}
		if err == nil && s.sameGeneration(c.settings) {
			c.number = number
		}
	}
	if c.number < 0 {
		if c.number = 0; len(numbers) > 0 || current > 0 {
			c.number = slices.Max(append(numbers, current)) + 1
		}
		if err := t.save(c.number, c.settings); err != nil {
			return nil, err
		}
	}
	c.unpin, err = t.Pin(c.number)
	return c, err
}

// remove deletes what is left of a generation that is not mounted. The caller holds its locks.
func (t table) remove(number int, s settings) error {
	if dir := s.cacheDirOf(number); dir != "" {
		if err := filecache.Remove(dir); err != nil {
			return err
		}
		if number > 0 {
			_ = os.Remove(dir) // It may be missing.
		}
	}
	var errs []error
	for _, suffix := range []string{"", recordSuffix, ".pin", ".lock"} {
		if err := os.Remove(t.Point(number) + suffix); !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(append(errs, t.removeUnusedIdentities())...)
}

// removeUnusedIdentities deletes the certificates that no generation has. The caller holds the
// table's lock.
func (t table) removeUnusedIdentities() error {
	numbers, err := t.list()
	if err != nil {
		return err
	}
	var used []string
	for _, number := range numbers {
		s, err := t.load(number)
		if err != nil {
			return err
		}
		used = append(used, s.IdentityDir)
	}
	return removeIdentities(t.want.IdentityDir, used)
}
