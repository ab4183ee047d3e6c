package quorate

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
)

var errUnknownPassword = errors.New("does not know the password of this login")

// passwordTLS is the TLS of a built-in login. The client and the replica derive one CA from the password, and each
// presents a certificate from it. That logs the connection in, and the password never travels.
type passwordTLS struct {
	credentials.TransportCredentials
	config Config
	// Set by the first handshake. There is none if the DialOptions have credentials of their own.
	isInUse atomic.Bool

	mu     sync.Mutex
	latest *passwordCA
}

// passwordCA is what derives from one password. docs/internals/client-protocol.md defines it.
type passwordCA struct {
	password, host string
	certificate    tls.Certificate
}

func newPasswordTLS(config Config) *passwordTLS {
	return &passwordTLS{TransportCredentials: credentials.NewTLS(nil), config: config}
}

// Clone returns the same credentials, which no caller can change.
func (p *passwordTLS) Clone() credentials.TransportCredentials { return p }

func (p *passwordTLS) ClientHandshake(ctx context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	p.isInUse.Store(true)
	ca, err := p.currentCA()
	if err != nil {
		return nil, nil, err
	}
	config := &tls.Config{
		RootCAs:          x509.NewCertPool(),
		Certificates:     []tls.Certificate{ca.certificate},
		MinVersion:       tls.VersionTLS13,
		CurvePreferences: []tls.CurveID{tls.X25519},
	}
	config.RootCAs.AddCert(ca.certificate.Leaf)
	conn, info, err := credentials.NewTLS(config).ClientHandshake(ctx, ca.host, conn)
	if _, isRefused := errors.AsType[*tls.CertificateVerificationError](err); isRefused {
		err = errUnknownPassword
	} else if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("does not answer with TLS (%w); it may be down or overloaded. Only for a replica of 0.10.0 or without a secret, and for an HTTP/2 load balancer, write http:// before the seeds, which sends the password in the clear", err)
	}
	return conn, info, err
}

// currentCA reads the password again, so that no new connection trusts a former one.
func (p *passwordTLS) currentCA() (*passwordCA, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	password, err := p.config.password()
	// A file that is being replaced can be missing or empty.
	if p.latest != nil && (err != nil || password == "" || password == p.latest.password) {
		return p.latest, nil
	}
	if err == nil {
		p.latest, err = derivePasswordCA(p.config.User, password)
	}
	return p.latest, err
}

func derivePasswordCA(user, password string) (*passwordCA, error) {
	derive := func(label string) []byte {
		mac := hmac.New(sha256.New, []byte(strings.TrimSpace(password)))
		mac.Write([]byte(label + " " + user))
		return mac.Sum(nil)
	}
	id, scalar := hex.EncodeToString(derive("quorate login name")[:8]), derive("quorate login key")
	// This keeps the scalar below the order of the curve.
	scalar[0] &= 0x7f
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "login_" + id},
		NotBefore:             time.Unix(0, 0),
		NotAfter:              time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC),
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	certificate := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
	return &passwordCA{password, id + ".login.quorate.invalid", certificate}, nil
}
