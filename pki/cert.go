package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"math/big"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// ServerName is the host name in every certificate, for tools that insist on one.
	ServerName = "claudefs"
	// DefaultLifetime is how long a certificate is valid.
	DefaultLifetime = 90 * 24 * time.Hour
	// authorityLifetime is how long the authority is.
	authorityLifetime = 20 * 365 * 24 * time.Hour
	// backdate is how far before its signing a certificate is valid: clocks differ.
	backdate = time.Hour
	// serialBytes is the length of a serial number, which is random.
	serialBytes = 16
	// maxDER bounds a certificate or key that is read, in bytes.
	maxDER = 16 << 10
	// maxName bounds the name of a machine in a certificate, in bytes.
	maxName = 64
	// scheme is that of the URI in a certificate.
	scheme = "cfs"
	// confinedRole takes the place of the role in the URI of a client with a grant, and the grant's ID that
	// of the node. Versions without grants reject it, and quote it in their error.
	confinedRole = "grant-needs-a-version-after-0.2.0"
)

// NewAuthority makes the authority of a cluster.
func NewAuthority(clusterID string, now time.Time) (cfs.CA, error) {
	const op = "create the cluster's CA"
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return cfs.CA{}, cfs.E(op, cfs.IO, err)
	}
	serial, err := newSerial()
	if err != nil {
		return cfs.CA{}, err
	}
	t := &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: "ClaudeFS " + clusterID},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(authorityLifetime),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	ca := cfs.CA{}
	if ca.Cert, err = x509.CreateCertificate(rand.Reader, t, t, &key.PublicKey, key); err != nil {
		return cfs.CA{}, cfs.E(op, cfs.IO, err)
	}
	if ca.Key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return cfs.CA{}, cfs.E(op, cfs.IO, err)
	}
	return ca, nil
}

// Request is what a certificate is to say.
type Request struct {
	Who       cfs.Principal // but for what tells its certificate from others
	Name      string        // of the machine, for people
	PublicKey []byte        // DER, PKIX
	Lifetime  time.Duration // 0: DefaultLifetime
	Token     string        // the ID of the token that enrolled the key, if that is known
}

// Sign makes a certificate, DER. What cannot be signed is Invalid.
func Sign(ca *cfs.CA, r Request, now time.Time) ([]byte, error) {
	const op = "sign certificate"
	issuer, err := parseCert(ca.Cert)
	if err != nil {
		return nil, err
	}
	key, err := parseKey(ca.Key)
	if err != nil {
		return nil, err
	}
	public, err := parsePublic(r.PublicKey)
	if err != nil {
		return nil, err
	}
	if err := r.check(); err != nil {
		return nil, err
	}
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	if r.Lifetime <= 0 {
		r.Lifetime = DefaultLifetime
	}
	until := now.Add(r.Lifetime)
	if until.After(issuer.NotAfter) {
		until = issuer.NotAfter
	}
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: MachineName(r.Name), SerialNumber: r.Token},
		NotBefore: now.Add(-backdate), NotAfter: until, URIs: []*url.URL{uriOf(r.Who)}, DNSNames: []string{ServerName},
		KeyUsage: x509.KeyUsageDigitalSignature, BasicConstraintsValid: true,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, issuer, public, key)
	if err != nil {
		return nil, cfs.E(op, cfs.Invalid, err)
	}
	return cert, nil
}

// ThisMachine is what this machine calls itself.
func ThisMachine() string {
	host, err := os.Hostname()
	if err != nil {
		return "unknown host"
	}
	return host
}

// MachineName is what a machine calls itself as it is kept: short, and without what is not for people's eyes.
func MachineName(name string) string { return Printable(name[:min(len(name), maxName)]) }

// Printable is a name that others have given themselves, with a question mark for all that is not for people's eyes.
func Printable(name string) string {
	return strings.Map(func(c rune) rune {
		if !unicode.IsPrint(c) || c == unicode.ReplacementChar {
			return '?'
		}
		return c
	}, strings.ToValidUTF8(name, "?"))
}

func (r *Request) check() error {
	const op = "sign certificate"
	w := r.Who
	switch {
	case w.Role < cfs.RoleStorage || w.Role > cfs.MaxRole || w.Grant != 0 && w.Role != cfs.RoleClient:
		return cfs.Errorf(op, cfs.Invalid, "invalid role %d", w.Role)
	case (w.Role == cfs.RoleStorage) != (w.Node != 0):
		return cfs.Errorf(op, cfs.Invalid, "invalid node ID %d for role %s: servers must have an ID, and other roles must not", w.Node, w.Role)
	case w.ClusterID == "" || strings.ContainsAny(w.ClusterID, "/?#%"):
		return cfs.Errorf(op, cfs.Invalid, "invalid cluster ID %q", w.ClusterID)
	}
	return nil
}

func newSerial() (*big.Int, error) {
	b := make([]byte, serialBytes)
	if _, err := rand.Read(b); err != nil {
		return nil, cfs.E("generate serial number", cfs.IO, err)
	}
	b[0] = b[0]&0x7f | 0x40 // positive, and always as long
	return new(big.Int).SetBytes(b), nil
}

// uriOf is what a certificate calls its holder.
func uriOf(w cfs.Principal) *url.URL {
	if w.Grant != 0 {
		return &url.URL{Scheme: scheme, Path: "/" + w.ClusterID + "/" + confinedRole + "/" + strconv.FormatUint(uint64(w.Grant), 16)}
	}
	return &url.URL{Scheme: scheme, Path: "/" + w.ClusterID + "/" + w.Role.String() + "/" + strconv.Itoa(int(w.Node))}
}

// principalOf is the holder of a certificate, by its one URI.
func principalOf(c *x509.Certificate) (cfs.Principal, error) {
	const op = "certificate"
	if c.IsCA || len(c.URIs) != 1 {
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "not issued by a ClaudeFS cluster: %d URIs, want 1", len(c.URIs))
	}
	u := c.URIs[0]
	parts := strings.Split(u.Path, "/")
	if u.Scheme != scheme || u.Host != "" || len(parts) != 4 {
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "not issued by a ClaudeFS cluster: unexpected URI %q", u.String())
	}
	w := cfs.Principal{ClusterID: parts[1], Role: ParseRole(parts[2]), Serial: SerialOf(c), Key: keyID(c.RawSubjectPublicKeyInfo)}
	if grant, err := strconv.ParseUint(parts[3], 16, 64); parts[2] == confinedRole && err == nil {
		w.Role, w.Grant, parts[3] = cfs.RoleClient, cfs.GrantID(grant), "0"
	}
	n, err := strconv.ParseUint(parts[3], 10, 16)
	w.Node = cfs.NodeID(n)
	if err != nil || w.ClusterID == "" || (w.Role == cfs.RoleStorage) != (n != 0) || w.Role == cfs.RoleNone || uriOf(w).String() != u.String() {
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "invalid role or node in URI %q", u.String())
	}
	return w, nil
}

// ParseRole is the role of that name, RoleNone for another.
func ParseRole(text string) cfs.Role {
	for r := cfs.RoleStorage; r <= cfs.MaxRole; r++ {
		if r.String() == text {
			return r
		}
	}
	return cfs.RoleNone
}

// KeyID is the id of a public key (DER, PKIX), which is what is revoked.
func KeyID(public []byte) (string, error) {
	key, err := parsePublic(public)
	if err != nil {
		return "", err
	}
	der, err := x509.MarshalPKIXPublicKey(key) // as it is in certificates
	if err != nil {
		return "", cfs.E("parse public key", cfs.Invalid, err)
	}
	return keyID(der), nil
}

func keyID(der []byte) string { return Fingerprint(der) }

// SerialOf is the serial number of a certificate as people see it.
func SerialOf(c *x509.Certificate) string { return hex.EncodeToString(c.SerialNumber.Bytes()) }

// Judge says who holds a certificate that a peer has shown, or why it is not trusted, with kind
// Denied. clusterID "" takes whatever cluster the authority is of.
func Judge(c, authority *x509.Certificate, clusterID string, now time.Time) (cfs.Principal, error) {
	const op = "certificate"
	if err := c.CheckSignatureFrom(authority); err != nil {
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "not signed by this cluster's CA (fingerprint %s)", Fingerprint(authority.Raw))
	}
	w, err := principalOf(c)
	switch {
	case err != nil:
		return cfs.Principal{}, err
	case clusterID != "" && w.ClusterID != clusterID:
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "issued for cluster %q, but this is cluster %q", w.ClusterID, clusterID)
	case now.After(c.NotAfter):
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "expired at %s (key %s); enrol again with a token", c.NotAfter.UTC().Format(time.RFC3339), w.Key)
	case now.Before(c.NotBefore):
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "not valid before %s; check the clocks of both machines", c.NotBefore.UTC().Format(time.RFC3339))
	}
	return w, nil
}

// Fingerprint is the SHA-256 of a certificate, or of a public key, as people compare it: the first 16 bytes in hex.
func Fingerprint(der []byte) string {
	pin := pinOf(der)
	return hex.EncodeToString(pin[:])
}

func pinOf(der []byte) (pin [pinBytes]byte) {
	sum := sha256.Sum256(der)
	copy(pin[:], sum[:])
	return pin
}

// parseCert reads a certificate, DER.
func parseCert(der []byte) (*x509.Certificate, error) {
	const op = "certificate"
	if len(der) == 0 || len(der) > maxDER {
		return nil, cfs.Errorf(op, cfs.Corrupt, "invalid length %d", len(der))
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, cfs.E(op, cfs.Corrupt, err)
	}
	if _, ok := c.PublicKey.(*ecdsa.PublicKey); !ok {
		return nil, cfs.Errorf(op, cfs.Corrupt, "unsupported key type, want ECDSA P-256")
	}
	return c, nil
}

// parseKey reads a private key, PKCS #8.
func parseKey(der []byte) (*ecdsa.PrivateKey, error) {
	const op = "parse private key"
	if len(der) == 0 || len(der) > maxDER {
		return nil, cfs.Errorf(op, cfs.Corrupt, "invalid length %d", len(der))
	}
	k, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, cfs.Errorf(op, cfs.Corrupt, "invalid encoding") // the cause might tell of the key
	}
	key, ok := k.(*ecdsa.PrivateKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, cfs.Errorf(op, cfs.Corrupt, "unsupported key type, want ECDSA P-256")
	}
	return key, nil
}

// parsePublic reads a public key that a certificate is asked for.
func parsePublic(der []byte) (*ecdsa.PublicKey, error) {
	const op = "parse public key"
	if len(der) == 0 || len(der) > maxDER {
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid length %d", len(der))
	}
	k, err := x509.ParsePKIXPublicKey(der)
	if err != nil {
		return nil, cfs.E(op, cfs.Invalid, err)
	}
	key, ok := k.(*ecdsa.PublicKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, cfs.Errorf(op, cfs.Invalid, "unsupported key type, want ECDSA P-256")
	}
	return key, nil
}
