package quorate

import (
	"crypto/ecdsa"
	"encoding/hex"
	"os"
	"testing"
)

// The Rust and Python clients test the same values.
func TestWhatDerivesFromAPasswordNeverChanges(t *testing.T) {
	ca, err := derivePasswordCA(" password\n")
	equal(t, err, nil)
	equal(t, ca.host, "53b06c100e8d3fc8.login.quorate.invalid")
	public, err := ca.certificate.Leaf.PublicKey.(*ecdsa.PublicKey).Bytes()
	equal(t, err, nil)
	equal(t, hex.EncodeToString(public[:9]), "04685d9b4fde79131d")
}

func TestEachHandshakeUsesTheLastPasswordThatTheFileHad(t *testing.T) {
	file := passwordFile(t)
	transport := newPasswordTLS(Config{User: "quorate-worker", PasswordFile: file})
	expect := func(want string) {
		ca, err := transport.currentCA()
		equal(t, err, nil)
		equal(t, ca.password, want)
	}
	expect("old")
	write(t, file, "")
	expect("old")
	write(t, file, "new")
	expect("new")
	equal(t, os.Remove(file), nil)
	expect("new")
}
