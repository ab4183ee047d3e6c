package quorate

import (
	"crypto/ecdsa"
	"encoding/hex"
	"os"
	"testing"
)

// The Rust and Python clients test the same values.
func TestWhatDerivesFromAPasswordNeverChanges(t *testing.T) {
	ca, err := derivePasswordCA("quorate-worker", " password\n")
	equal(t, err, nil)
	equal(t, ca.host, "b7355ccc203054db.login.quorate.invalid")
	public, err := ca.certificate.Leaf.PublicKey.(*ecdsa.PublicKey).Bytes()
	equal(t, err, nil)
	equal(t, hex.EncodeToString(public[:9]), "049c70843f7d697255")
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
