// Package keys gives versitygw the access keys that a cluster stores.
//
//	store := keys.New(ctx, client, time.Minute, log)
//	api, err := s3api.New(backend, root, region, store, ...)
//	...
//	key, err := store.Get(account.Access) // The signature has been verified.
package keys

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3err"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const (
	// TTL is how long a key is cached, and so how long a removed key may still work.
	TTL = 2 * time.Second
	// maxCached bounds the cache.
	maxCached = 4096
)

// Store is a cache of access keys. It implements auth.IAMService and auth.PolicyEvaluator.
type Store struct {
	// IAMServiceSingle refuses to manage accounts, which is done with "cfs admin s3key".
	auth.IAMServiceSingle
	*cache
	patience time.Duration // how long Get waits for the cluster
}

// cache is the state that Stores share.
type cache struct {
	ctx      context.Context
	timeout  time.Duration // of a lookup
	client   *client.Client
	log      *slog.Logger
	warnings rate.Sometimes
	lookups  singleflight.Group

	mu     sync.RWMutex
	cached map[string]entry // A missing key is not cached, so a new one works at once.
}

type entry struct {
	key     cfs.AccessKey
	expires time.Time
}

var (
	_ auth.IAMService        = (*Store)(nil)
	_ auth.PrincipalResolver = (*Store)(nil)
	_ auth.PolicyEvaluator   = (*Store)(nil)
)

var errUnavailable = s3err.APIError{
	Code: "ServiceUnavailable", HTTPStatusCode: http.StatusServiceUnavailable,
	Description: "The gateway cannot look up the access key in the cluster.",
}

// New returns a Store whose lookups end with ctx, and fail after patience.
func New(ctx context.Context, c *client.Client, patience time.Duration, log *slog.Logger) *Store {
	return &Store{patience: patience, cache: &cache{
		ctx: ctx, timeout: patience, client: c, log: log, warnings: rate.Sometimes{Interval: time.Second}, cached: map[string]entry{},
	}}
}

// WithPatience returns a Store that shares the keys and lookups of s, but gives up sooner.
func (s *Store) WithPatience(patience time.Duration) *Store {
	return &Store{cache: s.cache, patience: patience}
}

// Get returns the key with an ID. The error is auth.ErrNoSuchUser or an S3 error.
func (s *Store) Get(id string) (cfs.AccessKey, error) {
	s.mu.RLock()
	e, ok := s.cached[id]
	s.mu.RUnlock()
	if ok && time.Now().Before(e.expires) {
		return e.key, nil
	}
	id = strings.Clone(id) // It points into the request's buffer.
	timer := time.NewTimer(s.patience)
	defer timer.Stop()
	select {
	case r := <-s.lookups.DoChan(id, func() (any, error) { return s.fetch(id) }):
		return r.Val.(cfs.AccessKey), r.Err
	case <-timer.C:
		return cfs.AccessKey{}, errUnavailable
	}
}

func (s *cache) fetch(id string) (cfs.AccessKey, error) {
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout)
	defer cancel()
	expires := time.Now().Add(TTL)
	key, err := s.client.AccessKey(ctx, id)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.cached, id)
	switch {
	case errors.Is(err, cfs.NotFound):
		return key, auth.ErrNoSuchUser
	case err != nil:
		s.warnings.Do(func() { s.log.Warn("cannot look up an access key", "err", err) })
		return key, errUnavailable
	case len(s.cached) == maxCached:
		clear(s.cached)
	}
	s.cached[id] = entry{key, expires}
	return key, nil
}

// GetUserAccount implements auth.IAMService. Bucket policies do not apply to user 0, who can
// therefore repair one that locks everyone out.
func (s *Store) GetUserAccount(id string) (auth.Account, error) {
	key, err := s.Get(id)
	if err != nil {
		return auth.Account{}, err
	}
	account := auth.Account{Access: key.ID, Secret: key.Secret, Role: auth.RoleUserPlus, UserID: int(key.UID), GroupID: int(key.GID)}
	account.Arn, account.RoleArn = key.ID, UserID(key.UID) // A policy's principal matches either.
	if key.UID == 0 {
		account.Role = auth.RoleAdmin
	}
	return account, nil
}

// ResolveAccounts implements auth.IAMService. It returns the IDs that do not exist.
func (s *Store) ResolveAccounts(ids []string) (missing []string, _ error) {
	for _, id := range ids {
		if _, err := s.Get(id); errors.Is(err, auth.ErrNoSuchUser) {
			missing = append(missing, id)
		} else if err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// UserID returns the name of a user in policies and responses.
func UserID(uid uint32) string { return "uid-" + strconv.FormatUint(uint64(uid), 10) }

// generatedID matches the IDs that "cfs admin s3key create" generates.
var generatedID = regexp.MustCompile(`^CFS[A-Z2-7]{17}$`)

// ResolvePrincipals implements auth.PrincipalResolver. It returns the principals that are invalid.
// Policies are replicated and keys are not, so an unknown key may be one of the other site.
func (s *Store) ResolvePrincipals(principals []string) ([]string, error) {
	return s.ResolveAccounts(slices.DeleteFunc(principals, func(p string) bool {
		uid, err := strconv.ParseUint(strings.TrimPrefix(p, "uid-"), 10, 32)
		return err == nil && p == UserID(uint32(uid)) || generatedID.MatchString(p)
	}))
}

// guestToken marks the account of a guest. The session token is the only part of an account, apart
// from its key, that versitygw passes to EvaluatePolicy. It never takes one from a request.
const guestToken = "guest"

// SetGuest returns account as that of a guest, who may do only what a bucket's policy or ACL
// allows, or as an ordinary one.
func SetGuest(account auth.Account, guest bool) auth.Account {
	account.SessionToken = ""
	if guest {
		account.SessionToken = guestToken
	}
	return account
}

// EvaluatePolicy implements auth.PolicyEvaluator. It allows every action, which leaves the decision
// to POSIX permissions unless a bucket policy denies the request. It allows a guest nothing.
func (s *Store) EvaluatePolicy(_, token string, actions []auth.Action, resources []string, _ map[string][]string) (auth.PolicyEvaluation, error) {
	var result auth.PolicyEvaluation
	decide(&result.Decisions, len(resources), len(actions), token != guestToken)
	return result, nil
}

// decide fills a matrix of decisions, whose type and constants versitygw does not export.
func decide[Decision ~int](matrix *[][]Decision, rows, columns int, allowed bool) {
	const allow = 1 // Zero means that no statement matches.
	row := make([]Decision, columns)
	if allowed {
		row = slices.Repeat([]Decision{allow}, columns)
	}
	for range rows {
		*matrix = append(*matrix, row)
	}
}
