package supervisor

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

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

// enrol prepares the certificate of a new mount. The daemon keeps any valid certificate, so it
// would ignore a token that corrects the role or the grant.
func (cfg Config) enrol(ctx context.Context) error {
	fl := pflag.NewFlagSet("cfs mount", pflag.ContinueOnError)
	fl.ParseErrorsAllowlist.UnknownFlags = true
	servers, token, dir := fl.StringSlice("server", nil, ""), fl.String("token", "", ""), fl.String("identity-dir", "", "")
	if err := fl.Parse(cfg.Args); err != nil || *token == "" || *dir == "" {
		return err
	}
	if file, ok := strings.CutPrefix(*token, "@"); ok {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		*token = strings.TrimSpace(string(text))
	}
	if _, err := pki.ParseToken(*token); err != nil {
		return err
	}
	store, err := pki.OpenStore(*dir)
	if err != nil {
		return err
	}
	sum, sumPath := sha256.Sum256([]byte(*token)), filepath.Join(*dir, tokenSumFile)
	if used, _ := os.ReadFile(sumPath); !bytes.Equal(used, sum[:]) || store.Identity() == nil {
		ctx, cancel := context.WithTimeout(ctx, enrolTimeout)
		defer cancel()
		err = identity.Enrol(ctx, identity.Enrolment{Store: store, Servers: *servers, Token: *token, Name: pki.ThisMachine(), Logger: cfg.Logger})
		if err == nil {
			err = durable.Replace(sumPath, sum[:])
		} else if store.Identity() != nil {
			cfg.Logger.Warn("cannot use the new token; keeping the certificate", "err", err)
			err = nil
		}
	}
	if err == nil && store.Identity().Who.Role != cfs.RoleClient {
		err = fmt.Errorf(`the certificate has the role %s: use a token from "cfs admin token create --grant NAME"`, store.Identity().Who.Role)
	}
	return err
}
