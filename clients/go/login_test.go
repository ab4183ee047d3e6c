package quorate

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

func passwordFile(t *testing.T) string {
	file := filepath.Join(t.TempDir(), "password")
	write(t, file, "old")
	return file
}

func write(t *testing.T, file, content string) {
	equal(t, os.WriteFile(file, []byte(content), 0o600), nil)
}

// logIn runs one login, which must send these passwords. The cluster accepts only the right one.
func (f *fake) logIn(right string, sent ...string) codes.Code {
	f.Helper()
	result, login := make(chan error, 1), &f.conn.login
	go func() { result <- login.renew(f.ctx, f.conn.topology.wait(f.ctx).conn, login.token()) }()
	for _, password := range sent {
		arrival, request := f.at(1), &wire.AuthenticateRequest{}
		equal(f.T, arrival.RecvMsg(request), nil)
		equal(f.T, request.Password, password)
		if password == right {
			arrival.respond(&wire.AuthenticateResponse{Token: password})
		} else {
			arrival.fail(codes.InvalidArgument, "")
		}
	}
	return status.Code(<-result)
}

func TestThePasswordFileMayChangeBeforeTheCluster(t *testing.T) {
	file := passwordFile(t)
	f := newFake(t, Config{User: "u", PasswordFile: file})
	write(t, file, "new")
	equal(t, f.logIn("old", "old"), codes.OK)
	equal(t, f.logIn("old", "new", "old"), codes.OK)
	equal(t, f.logIn("new", "new"), codes.OK)
}

func TestAStoredUserLogsInOnceItsTokenIsRejected(t *testing.T) {
	file := passwordFile(t)
	f := newFake(t, Config{User: "u", PasswordFile: file})
	f.logIn("old", "old")
	// The regular exchange rests for hours afterwards, so the next one is due to the file.
	for f.tokenRenewals.Load() == 0 {
		equal(t, f.ctx.Err(), nil)
		time.Sleep(time.Millisecond)
	}
	write(t, file, "new")
	f.rejectsTokens.Store(true)
	arrival, request := f.at(1), &wire.AuthenticateRequest{}
	equal(t, arrival.RecvMsg(request), nil)
	equal(t, request.Password, "new")
}

func TestABuiltInPasswordInPlaceOfItsFileIsNotShown(t *testing.T) {
	password := strings.Repeat("0123456789abcdef", 4)
	for _, name := range []string{password + "\n", "quorate-worker:" + password} {
		_, err := Config{User: "quorate-worker", PasswordFile: name}.password()
		equal(t, err, errMisplacedPassword)
	}
}

func TestARunningClientWaitsForThePasswordFileAndBacksOff(t *testing.T) {
	file := passwordFile(t)
	f := newFake(t, Config{User: "u", PasswordFile: file})
	f.logIn("old", "old")
	equal(t, os.Remove(file), nil)
	for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
		f.conn.login.pausedUntil = time.Now()
		equal(t, f.logIn("new", "old"), codes.Unavailable)
		equal(t, f.conn.login.pause, seconds*time.Second)
	}
	write(t, file, "")
	equal(t, f.logIn("new"), codes.Unavailable)
	write(t, file, "ne")
	equal(t, f.logIn("new", "ne"), codes.Unavailable)
	write(t, file, "new")
	equal(t, f.logIn("new", "new"), codes.OK)
}

func TestARejectedLoginIsFinalAtStartupAndWithoutAFile(t *testing.T) {
	starting := newFake(t, Config{User: "u", PasswordFile: passwordFile(t)})
	equal(t, starting.logIn("new", "old"), codes.Unauthenticated)
	fixed := newFake(t, Config{User: "u", Password: "old"})
	fixed.logIn("old", "old")
	equal(t, fixed.logIn("new", "old"), codes.Unauthenticated)
}

func TestABuiltInLoginTakesANewPasswordBeforeARejection(t *testing.T) {
	file := passwordFile(t)
	f := newFake(t, Config{User: "quorate-worker", PasswordFile: file})
	f.logIn("old", "old")
	write(t, file, "new")
	f.at(1).fail(codes.InvalidArgument, "")
	arrival, request := f.at(1), &wire.AuthenticateRequest{}
	equal(t, f.conn.login.token(), "old")
	equal(t, arrival.RecvMsg(request), nil)
	equal(t, request.Password, "new")
	arrival.respond(&wire.AuthenticateResponse{Token: "new"})
	for f.conn.login.token() != "new" {
		equal(t, f.ctx.Err(), nil)
		time.Sleep(time.Millisecond)
	}
	equal(t, f.logIn("new", "new"), codes.OK)
}

func TestBuiltInPasswordWithMistypedNameDoesNotTravel(t *testing.T) {
	builtIn := strings.Repeat("0f", 32)
	for _, test := range []struct {
		seed, user, password string
		want                 error
	}{
		{"127.0.0.1:1", "worker", builtIn, errMistypedBuiltIn},
		{"127.0.0.1:1", "Quorate_worker", builtIn, errMistypedBuiltIn},
		{"127.0.0.1:1", "quorate-worker", builtIn, nil},
		{"127.0.0.1:1", "worker", "a stored user's", nil},
		{"127.0.0.1:1", "billing", builtIn, nil},
		{"http://127.0.0.1:1", "worker", builtIn, nil},
	} {
		conn, err := NewConn(Config{Seeds: []string{test.seed}, User: test.user, Password: test.password})
		equal(t, err, test.want)
		if err == nil {
			conn.Close()
		}
	}
}
