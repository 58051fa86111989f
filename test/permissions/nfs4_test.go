package permissions

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/xdr"
)

// The operations and attributes of NFSv4.2 that the test sends.
const (
	nfs4Close, nfs4Create, nfs4GetAttr, nfs4Lookup, nfs4Open, nfs4PutRoot = 4, 6, 9, 15, 18, 24
	nfs4Remove, nfs4Rename, nfs4Save, nfs4SetAttr, nfs4Access             = 28, 29, 32, 34, 3
	nfs4ExchangeID, nfs4CreateSession, nfs4Sequence, nfs4ReclaimComplete  = 42, 43, 53, 58

	attrMode, attrOwner, attrGroup, attrModeUmask = 33, 36, 37, 81
)

// nfs4Op holds an operation's number and arguments. A []byte is sent without its length.
type nfs4Op []any

func encode(w *xdr.Writer, values []any) {
	for _, v := range values {
		switch v := v.(type) {
		case int:
			w.Uint32(uint32(v))
		case uint32:
			w.Uint32(v)
		case string:
			w.String(v)
		case []byte:
			w.Fixed(v)
		case []any:
			encode(w, v)
		default:
			panic(fmt.Sprintf("cannot encode %T", v))
		}
	}
}

func bitmap(attr int) []any {
	words := []any{3, 0, 0, 0}
	words[1+attr/32] = 1 << (attr % 32)
	return words
}

func attribute(attr int, values ...any) []any {
	var w xdr.Writer
	encode(&w, values)
	return append(bitmap(attr), string(w.B))
}

// nfs4Session is an NFSv4.2 session with one slot.
type nfs4Session struct {
	t        *testing.T
	client   *nfsclient.Client
	id       []byte
	sequence int
}

// send runs a COMPOUND, and returns the results of its operations.
func (s *nfs4Session) send(u user, ops ...nfs4Op) (results []byte, err error) {
	err = s.client.As(u.nfsCred()).Call(s.t.Context(), nfsclient.Proc{Prog: 100003, Vers: 4, Number: 1}, func(w *xdr.Writer) {
		encode(w, []any{"", 2, len(ops)})
		for _, op := range ops {
			encode(w, op)
		}
	}, func(r *xdr.Reader) error {
		status := nfsclient.Status(r.Uint32())
		r.Fixed(8) // the empty tag and the count
		results = slices.Clone(r.Fixed(len(r.Rest())))
		if status != 0 {
			return status
		}
		return nil
	})
	return results, err
}

// at runs operations on the file at a path.
func (s *nfs4Session) at(u user, path string, ops ...nfs4Op) ([]byte, error) {
	s.sequence++
	walk := []nfs4Op{{nfs4Sequence, s.id, s.sequence, 0, 0, 0}, {nfs4PutRoot}}
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		walk = append(walk, nfs4Op{nfs4Lookup, name})
	}
	return s.send(u, append(walk, ops...)...)
}

func nfs4FrontEnd(t *testing.T, addr string) frontEnd {
	c, err := nfsclient.Dial(t.Context(), addr)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	s := &nfs4Session{t: t, client: c}
	results, err := s.send(root, nfs4Op{nfs4ExchangeID, 0, 1, "permissions", 0, 0, 0})
	must(t, err)
	clientAndSequence, channel := results[8:20], []any{0, 1 << 16, 1 << 16, 4096, 16, 1, 0}
	results, err = s.send(root, nfs4Op{nfs4CreateSession, clientAndSequence, 0, channel, channel, 0, 1, 0})
	must(t, err)
	s.id = results[8:24]
	must(t, errOf(s.at(root, "", nfs4Op{nfs4ReclaimComplete, 0})))
	return frontEnd{name: "NFSv4", lacks: []operation{opReplace, opSetACL, opGrant}, apply: s.apply, refuses: nfsRefuses}
}

// openToRead also checks ACCESS, as Linux does. OPEN must admit a caller who may only execute the
// file, because the client reads it to run it.
func (s *nfs4Session) openToRead(u user, dir string) error {
	const forReading, existing, mayRead = 1, 0, 1
	if err := s.open(u, dir, oldName, forReading, existing); err != nil {
		return err
	}
	results, err := s.at(u, dir+"/"+oldName, nfs4Op{nfs4Access, mayRead})
	if err == nil && lastWord(results) != mayRead {
		return nfsclient.ErrAcces
	}
	return err
}

func lastWord(results []byte) uint32 { return binary.BigEndian.Uint32(results[len(results)-4:]) }

// open opens and closes a name in dir. how says whether to create it.
func (s *nfs4Session) open(u user, dir, name string, access int, how ...any) error {
	currentStateID := []any{1, 0, 0, 0}
	return errOf(s.at(u, dir, nfs4Op{nfs4Open, 0, access, 0, 0, 0, u.name(), how, 0, name}, nfs4Op{nfs4Close, 0, currentStateID}))
}

func (s *nfs4Session) apply(tr *trial, dir string) error {
	const forWriting, existing, create, guarded, directory = 2, 0, 1, 1, 2
	u, old := tr.caller, dir+"/"+oldName
	set := func(path string, attr int, value any) error {
		return errOf(s.at(u, path, nfs4Op{nfs4SetAttr, make([]byte, 16), attribute(attr, value)}))
	}
	results, err := s.at(u, old, nfs4Op{nfs4GetAttr, bitmap(attrMode)})
	if err != nil {
		return err
	}
	shown := lastWord(results)
	switch tr.op {
	case opRead:
		return s.openToRead(u, dir)
	case opWrite:
		return s.open(u, dir, oldName, forWriting, existing)
	case opDelete:
		return errOf(s.at(u, dir, nfs4Op{nfs4Remove, oldName}))
	case opRename:
		return errOf(s.at(u, dir, nfs4Op{nfs4Save}, nfs4Op{nfs4Rename, oldName, newName}))
	case opCreate:
		return s.open(u, dir, newName, forWriting, create, guarded, attribute(attrModeUmask, 0o666, umask))
	case opMkdir:
		return errOf(s.at(u, dir, nfs4Op{nfs4Create, directory, newName, attribute(attrModeUmask, 0o777, umask)}))
	case opCopy:
		if err := s.openToRead(u, dir); err != nil {
			return err
		}
		err := s.open(u, dir, newName, forWriting, create, guarded, attribute(attrModeUmask, 0o600, umask))
		return cmp.Or(err, set(dir+"/"+newName, attrMode, shown))
	case opChmod:
		return set(old, attrMode, tr.mode)
	case opAddExec:
		return set(old, attrMode, shown|0o100)
	case opChown:
		return set(old, attrOwner, fmt.Sprint(tr.owner.id))
	}
	return set(old, attrGroup, fmt.Sprint(tr.group))
}
