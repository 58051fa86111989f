package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// The roles of callers.
const (
	RoleAdmin    = "admin"
	RoleReadOnly = "read-only"
	RoleQuery    = "query" // an ordinary user of the unix socket; no token has this role
)

const (
	// A token has the form cfsapi.ID.SECRET.
	tokenPrefix = "cfsapi."
	idChars     = 10

	fileVersion  = 1
	maxTokens    = 1024
	maxNameBytes = 64
	maxGIDs      = 1024
	maxTTL       = 10 * 365 * 24 * time.Hour
	// keepExpired is how long an expired token stays listed, so that its user learns why it fails.
	keepExpired = 7 * 24 * time.Hour
)

// Token describes a token, without its secret.
type Token struct {
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Role    string    `json:"role" enum:"admin,read-only"`
	UID     uint32    `json:"uid"`
	GIDs    []uint32  `json:"gids"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
}

// record is a stored token. Secrets have 130 random bits, so a fast hash is sufficient.
type record struct {
	Token
	SHA256 string `json:"sha256"`
}

type tokenFile struct {
	Version int      `json:"version"`
	Tokens  []record `json:"tokens"`
}

// Store holds tokens and sessions. It is safe for concurrent use.
type Store struct {
	path string

	mu       sync.Mutex
	records  []record
	sessions map[string][]session // by token ID, oldest first
}

// Open loads the tokens from a file, which need not exist.
func Open(path string) (*Store, error) {
	s := &Store{path: path, sessions: map[string][]session{}}
	raw, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return s, nil
	case err != nil:
		return nil, cfs.E("read the tokens", cfs.KindOf(err), err)
	}
	if s.records, err = parseFile(raw); err != nil {
		return nil, cfs.Errorf("read "+path, cfs.Corrupt, "%v; delete the file to revoke all tokens", err)
	}
	return s, nil
}

func parseFile(raw []byte) ([]record, error) {
	var file tokenFile
	if err := json.Unmarshal(raw, &file); err != nil {
		return nil, err
	}
	if file.Version != fileVersion {
		return nil, cfs.Errorf("", cfs.Unsupported, "unsupported version %d, want %d", file.Version, fileVersion)
	}
	for _, r := range file.Tokens {
		if err := r.check(); err != nil {
			return nil, err
		}
	}
	return file.Tokens, nil
}

func (t *Token) check() error {
	switch {
	case t.Name == "" || len(t.Name) > maxNameBytes || printable.Escape(t.Name) != t.Name:
		return cfs.Errorf("", cfs.Usage, "invalid token name: want 1 to %d bytes of printable text", maxNameBytes)
	case t.Role != RoleAdmin && t.Role != RoleReadOnly:
		return cfs.Errorf("", cfs.Usage, "invalid role %.64q: want %s or %s", t.Role, RoleAdmin, RoleReadOnly)
	case len(t.GIDs) == 0 || len(t.GIDs) > maxGIDs:
		return cfs.Errorf("", cfs.Usage, "invalid groups: want 1 to %d group IDs", maxGIDs)
	case t.UID == math.MaxUint32 || slices.Contains(t.GIDs, math.MaxUint32):
		return cfs.Errorf("", cfs.Usage, "invalid user or group ID %d", uint32(math.MaxUint32))
	}
	return nil
}

// Create stores a new token with the name, role, user and groups of t. It returns the token's
// description, and its text, which cannot be recovered later.
func (s *Store) Create(t Token, ttl time.Duration) (Token, string, error) {
	if err := t.check(); err != nil {
		return Token{}, "", err
	}
	if ttl <= 0 || ttl > maxTTL {
		return Token{}, "", cfs.Errorf("", cfs.Usage, "invalid lifetime %v: want a positive duration of at most 10 years", units.FormatDuration(ttl))
	}
	now := time.Now().UTC()
	t.ID, t.Created, t.Expires = strings.ToLower(rand.Text()[:idChars]), now, now.Add(ttl)
	text := tokenPrefix + t.ID + "." + rand.Text()

	s.mu.Lock()
	defer s.mu.Unlock()
	horizon := now.Add(-keepExpired)
	if len(s.records) >= maxTokens {
		horizon = now
	}
	records := slices.DeleteFunc(slices.Clone(s.records), func(r record) bool { return r.Expires.Before(horizon) })
	if len(records) >= maxTokens {
		return Token{}, "", cfs.Errorf("", cfs.Conflict, "the limit of %d tokens is reached: revoke one", maxTokens)
	}
	if err := s.replace(append(records, record{t, hash(text)})); err != nil {
		return Token{}, "", err
	}
	return t, text, nil
}

// Revoke deletes a token and ends its sessions.
func (s *Store) Revoke(id string) (Token, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.find(id)
	if i < 0 {
		return Token{}, cfs.Errorf("", cfs.NotFound, `no token has this ID: see "cfs mgmt token list"`)
	}
	t := s.records[i].Token
	return t, s.replace(slices.Delete(slices.Clone(s.records), i, i+1))
}

// replace makes records durable, and then current.
func (s *Store) replace(records []record) error {
	raw, err := json.MarshalIndent(tokenFile{fileVersion, records}, "", "\t")
	if err == nil {
		err = os.MkdirAll(filepath.Dir(s.path), 0o700)
	}
	if err == nil {
		err = durable.Replace(s.path, raw)
	}
	if err != nil {
		return cfs.E("write "+s.path, cfs.IO, err)
	}
	s.records = records
	for id := range s.sessions {
		if s.find(id) < 0 {
			delete(s.sessions, id)
		}
	}
	return nil
}

// List returns all tokens, oldest first.
func (s *Store) List() []Token {
	s.mu.Lock()
	defer s.mu.Unlock()
	tokens := make([]Token, len(s.records))
	for i, r := range s.records {
		tokens[i] = r.Token
	}
	return tokens
}

// Verify returns the token whose text is given. The error is of kind cfs.Denied.
func (s *Store) Verify(text string) (Token, error) {
	if !strings.HasPrefix(text, tokenPrefix) {
		return Token{}, cfs.Errorf("", cfs.Denied, `invalid token: must start with %q; create one with "cfs mgmt token create"`, tokenPrefix)
	}
	id, sum := IDOf(text), hash(text)
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.find(id)
	switch {
	case i < 0 || subtle.ConstantTimeCompare([]byte(sum), []byte(s.records[i].SHA256)) != 1:
		return Token{}, cfs.Errorf("", cfs.Denied, "invalid token: it is unknown or has been revoked")
	case !time.Now().Before(s.records[i].Expires):
		return Token{}, cfs.Errorf("", cfs.Denied, "the token expired at %s", s.records[i].Expires.Format(time.RFC3339))
	}
	return s.records[i].Token, nil
}

// IDOf returns the ID in the text of a token. It returns an ID unchanged.
func IDOf(text string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(text), tokenPrefix), ".")
	return id
}

func (s *Store) find(id string) int {
	return slices.IndexFunc(s.records, func(r record) bool { return r.ID == id })
}

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}
