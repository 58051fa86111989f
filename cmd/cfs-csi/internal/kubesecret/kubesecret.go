// Package kubesecret keeps a copy of an identity directory in a Kubernetes Secret. An
// administrator's token works only once, so the controller's certificate must follow it to other
// nodes, also after a renewal.
//
//	secret, err := kubesecret.InCluster("identity", dir)
//	err = secret.Load(ctx)
//	... enrol or renew ...
//	err = secret.Save(ctx)
package kubesecret

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/pki"
)

const (
	serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"
	maxResponseBytes  = 4 << 20
	requestTimeout    = 30 * time.Second
)

var identityFiles = []string{pki.KeyFile, pki.AuthorityFile, pki.CertFile}

// Secret mirrors a directory in an existing Secret. It is not safe for concurrent use.
type Secret struct {
	client    *http.Client
	url       string
	tokenFile string
	dir       string
	stored    object // as of the last response
}

type object struct {
	Data map[string][]byte `json:"data"`
}

// InCluster returns a Secret in the pod's namespace. The service account needs get and patch.
func InCluster(name, dir string) (*Secret, error) {
	namespace, err := os.ReadFile(filepath.Join(serviceAccountDir, "namespace"))
	ca, caErr := os.ReadFile(filepath.Join(serviceAccountDir, "ca.crt"))
	if err := cmp.Or(err, caErr); err != nil {
		return nil, fmt.Errorf("read the pod's service account: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	host := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	return &Secret{
		client:    &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
		url:       fmt.Sprintf("https://%s/api/v1/namespaces/%s/secrets/%s", host, namespace, url.PathEscape(name)),
		tokenFile: filepath.Join(serviceAccountDir, "token"),
		dir:       dir,
	}, nil
}

// Load copies the Secret's identity into the directory, unless that has a newer one. Replicas share
// one token, so all but one get their certificate this way.
func (s *Secret) Load(ctx context.Context) error {
	if err := s.request(ctx, http.MethodGet, nil); err != nil || len(s.stored.Data[pki.CertFile]) == 0 {
		return err
	}
	own, err := os.ReadFile(filepath.Join(s.dir, pki.CertFile))
	if err == nil && !issuedAt(s.stored.Data[pki.CertFile]).After(issuedAt(own)) {
		return nil
	}
	for _, name := range identityFiles {
		if err := durable.Replace(filepath.Join(s.dir, name), s.stored.Data[name]); err != nil {
			return err
		}
	}
	return nil
}

// issuedAt returns the start of a certificate's validity, or zero if it cannot be parsed.
func issuedAt(text []byte) time.Time {
	if block, _ := pem.Decode(text); block != nil {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			return cert.NotBefore
		}
	}
	return time.Time{}
}

// Save copies the directory's identity into the Secret, if it has changed.
func (s *Secret) Save(ctx context.Context) (err error) {
	current := object{Data: map[string][]byte{}}
	for _, name := range identityFiles {
		if current.Data[name], err = os.ReadFile(filepath.Join(s.dir, name)); err != nil {
			return err
		}
	}
	if maps.EqualFunc(current.Data, s.stored.Data, bytes.Equal) {
		return nil
	}
	patch, err := json.Marshal(current)
	if err != nil {
		return err
	}
	return s.request(ctx, http.MethodPatch, patch)
}

func (s *Secret) request(ctx context.Context, method string, body []byte) error {
	token, err := os.ReadFile(s.tokenFile) // kubelet rotates it.
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, s.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+string(token))
	req.Header.Set("Content-Type", "application/merge-patch+json")
	resp, err := s.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s", method, s.url, resp.Status)
	}
	s.stored = object{}
	return json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(&s.stored)
}
