package quorate

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"

	"google.golang.org/grpc/credentials"
)

// tlsFiles are the paths of a client's PEM files.
type tlsFiles struct {
	ca, cert, key string
}

func (f tlsFiles) load() (credentials.TransportCredentials, error) {
	if f.ca == "" || (f.cert == "") != (f.key == "") {
		return nil, errors.New("TLS needs QUORATE_TLS_CA, and both or neither of QUORATE_TLS_CERT and QUORATE_TLS_KEY")
	}
	pem, err := readText(f.ca)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s has no PEM certificate", f.ca)
	}
	if f.cert != "" {
		pair, err := f.loadKeyPair()
		if err != nil {
			return nil, err
		}
		// Certificates would withhold one whose issuer the replica does not list, which hides the cause of the failure.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return credentials.NewTLS(config), nil
}

func (f tlsFiles) loadKeyPair() (tls.Certificate, error) {
	cert, err := readText(f.cert)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readText(f.key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// reloadingCredentials read the files for each handshake, because a tls.Config has no callback for its RootCAs.
type reloadingCredentials struct {
	credentials.TransportCredentials
	files tlsFiles
}

func (c reloadingCredentials) Clone() credentials.TransportCredentials {
	return reloadingCredentials{c.TransportCredentials.Clone(), c.files}
}

func (c reloadingCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	current, err := c.files.load()
	if err != nil {
		return nil, nil, err
	}
	return current.ClientHandshake(ctx, authority, conn)
}
