package identity

import (
	"encoding/json"
	"path/filepath"
	"slices"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/pki"
)

const (
	historyFile = "tokens.json"
	// maxHistoryTokens bounds the tokens that a history keeps. The oldest is dropped first.
	maxHistoryTokens = 16
)

// history holds what a certificate does not record about the tokens of its key. It keeps a revoked
// machine from enrolling again by itself. The store's lock protects its file.
type history struct {
	Key string `json:"key"`
	// Tokens are the IDs of the tokens that the machine was started with while the key worked.
	Tokens []string `json:"tokens,omitempty"`
	// Refused is set if the cluster has refused to certify the key again. The cluster forgets a
	// revocation once the certificate has expired, but a token can last longer.
	Refused bool `json:"refused,omitempty"`
}

// readHistory returns the history of the store's key. It is empty if the file is missing, is
// invalid or belongs to an earlier key.
func readHistory(store *pki.Store) history {
	var h history
	key := store.Identity().Who.Key
	if raw, err := hostfs.ReadFile(filepath.Join(store.Dir(), historyFile)); err != nil || json.Unmarshal(raw, &h) != nil || h.Key != key {
		return history{Key: key}
	}
	return h
}

func (h history) has(token string) bool { return slices.Contains(h.Tokens, token) }

// accepted returns the history after a start with token, at which the cluster accepted the key.
func (h history) accepted(token string) history {
	if h.Refused = false; !h.has(token) {
		h.Tokens = append(h.Tokens[max(0, len(h.Tokens)-maxHistoryTokens+1):], token)
	}
	return h
}

func (h history) write(store *pki.Store) error {
	raw, err := json.Marshal(h)
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(store.Dir(), historyFile), raw)
}
