// Package handle parses and formats the IDs of CSI volumes and snapshots.
//
// A class is a named directory of the cluster, which each node mounts once. An ID is one of:
//
//	CLASS/NAME           a dynamic volume, which the controller has created
//	CLASS:/PATH          a static volume: an existing directory in the class
//	CLASS/NAME@SNAPSHOT  a snapshot of a dynamic volume
//
// A parser returns an error of kind cfs.Invalid for an ID that is empty or has an invalid name or
// path, and of kind cfs.NotFound for one that has none of these forms.
package handle

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
)

// DataDir is the subdirectory of a dynamic volume that pods see.
const DataDir = "data"

const (
	// maxShortName keeps the IDs that the controller returns within CSI's limit of 128 bytes.
	maxShortName = 48
	maxPath      = 4096
)

var (
	classPattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,28}[a-z0-9])?$`)
	namePattern  = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`)
)

// CheckClass returns an error unless name can name a class.
func CheckClass(name string) error {
	if !classPattern.MatchString(name) {
		return cfs.Errorf("", cfs.Invalid, "invalid class %q: want 1 to 30 lower-case letters, digits and inner hyphens", name)
	}
	return nil
}

func checkName(name string) error {
	if !namePattern.MatchString(name) {
		return cfs.Errorf("", cfs.Invalid, `invalid name %q: want a letter or digit, and up to 127 more or any of "._-"`, name)
	}
	return nil
}

// ShortName validates the requested name of a volume or snapshot, and returns its name in an ID.
func ShortName(name string) (string, error) {
	if err := checkName(name); err != nil || len(name) < maxShortName {
		return name, err
	}
	return fmt.Sprintf("%.15s-%x", name, sha256.Sum256([]byte(name)))[:maxShortName], nil
}

// Volume identifies a volume. Exactly one of Name and Path is set.
type Volume struct {
	Class string
	Name  string // of a dynamic volume
	Path  string // of a static volume; clean, and absolute within the class
}

// ParseVolume parses a volume's ID.
func ParseVolume(id string) (Volume, error) {
	class, rest, found := strings.Cut(id, "/")
	class, static := strings.CutSuffix(class, ":")
	switch {
	case id == "":
		return Volume{}, cfs.Errorf("", cfs.Invalid, "missing volume ID")
	case !found:
		return Volume{}, cfs.Errorf("", cfs.NotFound, "unknown volume %q: want CLASS/NAME or CLASS:/PATH", id)
	case !static:
		return Volume{Class: class, Name: rest}, cmp.Or(CheckClass(class), checkName(rest))
	case len(rest) >= maxPath || strings.Contains(rest, "\x00") || slices.Contains(strings.Split(rest, "/"), ".."):
		return Volume{}, cfs.Errorf("", cfs.Invalid, `invalid volume %q: want a path without ".."`, id)
	}
	return Volume{Class: class, Path: path.Join("/", rest)}, CheckClass(class)
}

// Static reports whether the volume is a directory that the controller does not manage.
func (v Volume) Static() bool { return v.Path != "" }

// Dir returns the directory that pods see, as an absolute path within the class.
func (v Volume) Dir() string { return cmp.Or(v.Path, path.Join("/", v.Name, DataDir)) }

// String returns the ID.
func (v Volume) String() string {
	if v.Static() {
		return v.Class + ":" + v.Path
	}
	return v.Class + "/" + v.Name
}

// Snapshot identifies a snapshot. Its volume may have been deleted.
type Snapshot struct {
	Volume Volume
	Name   string
}

// ParseSnapshot parses a snapshot's ID.
func ParseSnapshot(id string) (Snapshot, error) {
	if id == "" {
		return Snapshot{}, cfs.Errorf("", cfs.Invalid, "missing snapshot ID")
	}
	volume, name, found := strings.Cut(id, "@")
	v, err := ParseVolume(volume)
	if !found || v.Static() {
		return Snapshot{}, cfs.Errorf("", cfs.NotFound, "unknown snapshot %q: want CLASS/NAME@SNAPSHOT", id)
	}
	return Snapshot{v, name}, cmp.Or(err, checkName(name))
}

// String returns the ID.
func (s Snapshot) String() string { return s.Volume.String() + "@" + s.Name }
