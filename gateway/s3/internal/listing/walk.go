package listing

import (
	"context"
	"errors"
	"iter"
	"strings"
	"unicode/utf8"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/internal/conflictname"
	"github.com/claudefs/claudefs/perm"
)

const (
	// afterAll, appended to a prefix, sorts after every key with that prefix. UTF-8 lacks this byte.
	afterAll = "\xff"
	// maxSkipped is the number of entries under a common prefix that the walk reads before it seeks
	// past the rest.
	maxSkipped = 256
)

var (
	errStop = errors.New("the consumer needs no more entries")
	errSeek = errors.New("the walk must start again at its marker")
)

// candidate is a common prefix, or a directory entry that may be an object.
type candidate struct {
	key      string
	isPrefix bool
	parent   cfs.Ino
	entry    cfs.Dirent
}

// walker is the state of one walk.
type walker struct {
	bucket            *keyspace.Bucket
	prefix, delimiter string
	after             string // the marker; it moves past each common prefix
	skipped           int    // entries that the marker has hidden since it last moved; -1 before
	yield             func(candidate) bool
	hidesCopies       bool // see HideConflictCopies
}

type hideCopiesKey struct{}

// HideConflictCopies returns a context for a listing that leaves out the conflict copies in the
// directory where its prefix ends.
func HideConflictCopies(ctx context.Context) context.Context {
	return context.WithValue(ctx, hideCopiesKey{}, true)
}

// walk calls yield for the candidates of q in key order, until it returns false.
func walk(ctx context.Context, b *keyspace.Bucket, q query, yield func(candidate) bool) error {
	w := &walker{bucket: b, prefix: q.prefix, delimiter: q.delimiter, after: q.after, yield: yield}
	w.hidesCopies = ctx.Value(hideCopiesKey{}) != nil
	if common, ok := w.commonPrefix(q.after); ok {
		w.after = common + afterAll
	}
	err := errSeek
	for err == errSeek {
		w.skipped = -1
		err = w.start(ctx)
	}
	if err == errStop {
		return nil
	}
	return err
}

// commonPrefix returns the part of key up to the first delimiter after the prefix, if there is one.
func (w *walker) commonPrefix(key string) (string, bool) {
	rest, ok := strings.CutPrefix(key, w.prefix)
	if i := strings.Index(rest, w.delimiter); ok && w.delimiter != "" && i >= 0 {
		return key[:len(w.prefix)+i+len(w.delimiter)], true
	}
	return "", false
}

// start walks the deepest directory that the prefix names completely.
func (w *walker) start(ctx context.Context) error {
	base := w.prefix[:strings.LastIndexByte(w.prefix, '/')+1]
	if base == "" {
		return w.directory(ctx, w.bucket.Attr.Ino, "")
	}
	if !utf8.ValidString(base) || keyspace.CheckKey(base) != nil {
		return nil
	}
	var attr cfs.Attr
	path, err := w.bucket.Walk(ctx, base)
	if err == nil {
		attr, err = path.Attr(ctx)
	}
	if err == nil && attr.IsDir() {
		self := candidate{key: base, parent: path.Dir(), entry: cfs.Dirent{Name: path.Name, Attr: &attr}}
		if base == w.prefix && base > w.after && !w.yield(self) {
			return errStop
		}
		err = w.directory(ctx, attr.Ino, base)
	}
	if keyspace.IsMissing(err) || errors.Is(err, cfs.NotDir) {
		return nil
	}
	return err
}

// directory visits the entries of a directory, whose key is base, in key order.
func (w *walker) directory(ctx context.Context, dir cfs.Ino, base string) error {
	from := max(w.after, w.prefix)
	if rest, ok := strings.CutPrefix(from, base); ok {
		from = rest
	} else if from > base {
		return nil
	} else {
		from = ""
	}
	// Each name in held is a prefix of the next, so the last one has the lowest key.
	var held []cfs.Dirent
	release := func(before string) error {
		for ; len(held) > 0; held = held[:len(held)-1] {
			e := held[len(held)-1]
			if before != "" && before < e.Name+"/" {
				break
			}
			if err := w.visit(ctx, dir, base+e.Name+"/", e); err != nil {
				return err
			}
		}
		return nil
	}
	for e, err := range w.entries(ctx, dir, from, w.prefix[min(len(base), len(w.prefix)):]) {
		if err == nil {
			err = release(e.Name)
		}
		if err != nil {
			return err
		}
		switch e.Mode & cfs.ModeType {
		case cfs.ModeDir:
			held = append(held, e)
		case cfs.ModeRegular, cfs.ModeSymlink:
			if err := w.visit(ctx, dir, base+e.Name, e); err != nil {
				return err
			}
		}
	}
	return release("")
}

// entries returns, in name order, the entries of a directory whose names start with namePrefix and
// that can hold keys at or after from, which is relative to the directory.
func (w *walker) entries(ctx context.Context, dir cfs.Ino, from, namePrefix string) iter.Seq2[cfs.Dirent, error] {
	fs, cred := w.bucket.FS, w.bucket.Cred
	name, _, inside := strings.Cut(from, "/")
	return func(yield func(cfs.Dirent, error) bool) {
		// A lookup needs only search permission, but a listing must not reveal names without more.
		if err := fs.Access(ctx, cred, dir, perm.Read|perm.Exec); err != nil {
			yield(cfs.Dirent{}, err)
			return
		}
		// The name of directory "a" precedes "a.txt", but its keys follow.
		for n := max(len(namePrefix), 1); n <= min(len(name), cfs.MaxName); n++ {
			if n < len(name) && name[n] >= '/' || !strings.HasPrefix(name, namePrefix) || keyspace.CheckKey(name[:n]) != nil {
				continue
			}
			attr, err := w.bucket.Child(ctx, dir, name[:n])
			if !keyspace.IsMissing(err) && !yield(cfs.Dirent{Name: name[:n], Ino: attr.Ino, Mode: attr.Mode, Attr: &attr}, err) {
				return
			}
		}
		for e, err := range fs.ReadDir(ctx, cred, dir, position(name, inside)) {
			if err == nil && e.Name <= name {
				continue
			}
			if err == nil && !strings.HasPrefix(e.Name, namePrefix) || !yield(e, err) {
				return
			}
		}
	}
}

// position returns a valid file name at or just before name, or before name + "/" if inside is set.
// A listing can start only at such a name.
func position(name string, inside bool) string {
	if inside {
		name += "." + afterAll
	}
	name, _, _ = strings.Cut(name[:min(len(name), cfs.MaxName)], "\x00")
	if name == "." || name == ".." {
		return name[1:] + "-" + afterAll
	}
	return name
}

// visit yields an entry or its common prefix, and walks it if it is a directory.
func (w *walker) visit(ctx context.Context, parent cfs.Ino, key string, e cfs.Dirent) error {
	if len(key) > keyspace.MaxKeyBytes || !utf8.ValidString(e.Name) || e.Name == keyspace.UploadsDirName {
		return nil
	}
	if w.hides(key, e.Name) {
		return nil
	}
	if key > w.after {
		c := candidate{key: key, parent: parent, entry: e}
		if common, ok := w.commonPrefix(key); ok {
			c = candidate{key: common, isPrefix: true}
			w.after, w.skipped = common+afterAll, 0
		}
		if !w.yield(c) {
			return errStop
		}
	} else if w.skipped >= 0 {
		if w.skipped++; w.skipped > maxSkipped {
			return errSeek
		}
	}
	if !keyspace.IsDirKey(key) || key+afterAll <= w.after {
		return nil
	}
	if err := w.directory(ctx, e.Ino, key); !isHidden(err) {
		return err
	}
	return nil
}

// hides reports whether an entry is a conflict copy that the listing must leave out.
func (w *walker) hides(key, name string) bool {
	if !w.hidesCopies {
		return false
	}
	_, kind := conflictname.Original(name)
	nameStart := len(strings.TrimSuffix(key, "/")) - len(name)
	return kind != conflictname.Ordinary && nameStart <= len(w.prefix)
}

// isHidden reports whether err means that an entry is gone or that the caller may not see it.
func isHidden(err error) bool { return keyspace.IsMissing(err) || errors.Is(err, cfs.Access) }
