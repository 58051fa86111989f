package supervisor

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/pki"
)

const (
	enrolTimeout = 10 * time.Second
	// tokenSumFile, in the identity directory, identifies the token that the certificate came from.
	tokenSumFile = "token.sha256"
)

// enrolment gives each token an identity directory of its own, so that a new token never replaces
// the certificate of a running mount. The first is base, and the others are base.HASH.
type enrolment struct {
	base    string
	token   string // empty without TLS
	servers []string
	log     *slog.Logger
}

// readToken resolves the value of --token.
func readToken(flag string) (string, error) {
	file, ok := strings.CutPrefix(flag, "@")
	if !ok {
		return flag, nil
	}
	text, err := os.ReadFile(file)
	return strings.TrimSpace(string(text)), err
}

// identify returns the directory with the token's certificate, and enrols if there is none. If the
// cluster refuses the token, as it does a spent one, it falls back to the directory previous.
func (e enrolment) identify(ctx context.Context, previous string) (string, error) {
	if e.token == "" || e.base == "" {
		return e.base, nil
	}
	token, err := pki.ParseToken(e.token)
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256([]byte(e.token))
	isOwn := func(dir string) bool {
		used, _ := os.ReadFile(filepath.Join(dir, tokenSumFile))
		return bytes.Equal(used, sum[:]) && pki.Exists(dir)
	}
	dir := fmt.Sprintf("%s.%x", e.base, sum[:8])
	if !isOwn(dir) && (isOwn(e.base) || !pki.Exists(e.base)) {
		dir = e.base
	}
	if isOwn(dir) {
		return dir, e.run(ctx, identity.Ensure, dir)
	}
	err = e.run(ctx, identity.Enrol, dir)
	if pki.Exists(dir) {
		return dir, errors.Join(err, durable.Replace(filepath.Join(dir, tokenSumFile), sum[:]))
	}
	if dir != e.base {
		_ = os.RemoveAll(dir) // It has no certificate.
	}
	if cfs.KindOf(err) != cfs.Denied || !isOfCluster(previous, token) {
		return "", err
	}
	if keepErr := e.run(ctx, identity.Ensure, previous); keepErr != nil {
		return "", fmt.Errorf("%w; and the previous certificate cannot be kept: %w", err, keepErr)
	}
	e.log.Warn("cannot use the new token; keeping the certificate", "err", err)
	return previous, nil
}

// isOfCluster reports whether the certificate in a directory comes from the token's cluster.
func isOfCluster(dir string, token pki.Token) bool {
	if !pki.Exists(dir) {
		return false
	}
	store, err := pki.OpenStore(dir)
	if err != nil || store.Identity() == nil {
		return false
	}
	_, err = token.Trusts([]*x509.Certificate{store.Identity().Authority})
	return err == nil
}

// run calls identity.Enrol or identity.Ensure for a directory, and checks the certificate's role.
func (e enrolment) run(ctx context.Context, enrol func(context.Context, identity.Enrolment) error, dir string) error {
	if e.token == "" || dir == "" {
		return nil
	}
	store, err := pki.OpenStore(dir)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, enrolTimeout)
	defer cancel()
	err = enrol(ctx, identity.Enrolment{Store: store, Servers: e.servers, Token: e.token, Name: pki.ThisMachine(), Logger: e.log})
	if err == nil && store.Identity().Who.Role != cfs.RoleClient {
		err = fmt.Errorf(`the certificate has the role %s: use a token from "cfs admin token create --grant NAME"`, store.Identity().Who.Role)
	}
	return err
}

// removeIdentities deletes the directories that identify has filled, except for those in keep.
func removeIdentities(base string, keep []string) error {
	if base == "" {
		return nil
	}
	entries, _ := os.ReadDir(filepath.Dir(base)) // It may be missing.
	var errs []error
	for _, entry := range entries {
		dir := filepath.Join(filepath.Dir(base), entry.Name())
		if dir != base && !strings.HasPrefix(dir, base+".") || slices.Contains(keep, dir) {
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, tokenSumFile)); err == nil {
			errs = append(errs, os.RemoveAll(dir))
		}
	}
	return errors.Join(errs...)
}
