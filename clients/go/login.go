package quorate

import (
	"cmp"
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

const renewalsPerTTL = 3

// login holds the token that all calls of a connection share.
type login struct {
	config    Config
	handshake *passwordTLS
	latest    atomic.Value
	// Full during a login, so that concurrent calls share one. It guards the fields below.
	busy        chan struct{}
	password    string
	hasLoggedIn bool
	// A rejected password is not sent again before this time, because each try costs the replica a hash.
	pausedUntil time.Time
	// The last pause, or 0 after a login.
	pause time.Duration
}

func (l *login) token() string {
	token, _ := l.latest.Load().(string)
	return token
}

func (l *login) lock(ctx context.Context) bool {
	select {
	case l.busy <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (l *login) unlock() { <-l.busy }

// isByHandshake is true if each connection logs in by itself. The password must then never be sent.
func (l *login) isByHandshake() bool {
	return l.handshake != nil && l.handshake.isInUse.Load()
}

func (l *login) requestToken(ctx context.Context, conn *grpc.ClientConn, password string) (string, error) {
	request, response := &wire.AuthenticateRequest{Name: l.config.User, Password: password}, &wire.AuthenticateResponse{}
	err := conn.Invoke(ctx, "/etcdserverpb.Auth/Authenticate", request, response)
	return response.Token, err
}

// renew replaces the stale token, unless another call already has. Only the code Unauthenticated is final.
func (l *login) renew(ctx context.Context, conn *grpc.ClientConn, stale string) error {
	if l.isByHandshake() {
		return nil
	}
	if !l.lock(ctx) {
		return ctx.Err()
	}
	defer l.unlock()
	if l.token() != stale {
		return nil
	}
	// The cluster has usually rejected the token because it has the file's new password now.
	if password, isNew := l.readPassword(); isNew && l.hasLoggedIn && l.pausedUntil.IsZero() {
		if token, err := l.requestToken(ctx, conn, password); err == nil {
			l.switchTo(password, token)
			return nil
		}
	}
	for l.hasPasswordToTry() {
		token, err := l.requestToken(ctx, conn, l.password)
		switch result := status.Convert(err); {
		// "auth: " is for a user without a password.
		case result.Code() == codes.InvalidArgument || strings.HasPrefix(result.Message(), "auth: "):
			l.onRejected()
		// FailedPrecondition: authentication is off.
		case err == nil || result.Code() == codes.FailedPrecondition:
			l.latest.Store(token)
			l.hasLoggedIn, l.pause = l.hasLoggedIn || err == nil, 0
			return nil
		default:
			return err
		}
	}
	code := codes.Unauthenticated
	// Without a file, only a restart can give the program another password.
	if l.hasLoggedIn && l.config.PasswordFile != "" {
		code = codes.Unavailable
	}
	return status.Error(code, l.config.rejection())
}

// hasPasswordToTry gives up the password only after a rejection, so that an operator can update the file before the cluster.
func (l *login) hasPasswordToTry() bool {
	if l.pausedUntil.IsZero() {
		return true
	}
	if password, isNew := l.readPassword(); isNew {
		l.password = password
	} else if time.Now().Before(l.pausedUntil) {
		return false
	}
	l.pausedUntil = time.Time{}
	return true
}

func (l *login) readPassword() (password string, isNew bool) {
	password, err := l.config.password()
	// A file that is being replaced can be missing or empty.
	return password, err == nil && password != "" && password != l.password
}

// onRejected does not let the pause grow at startup, where a program may be waiting for its user to be added.
func (l *login) onRejected() {
	if l.hasLoggedIn {
		slog.Warn("Quorate rejects the password", "user", l.config.User)
		l.pause = min(max(2*l.pause, loginPause), loginPauseMax)
	}
	l.pausedUntil = time.Now().Add(jitter(max(l.pause, loginPause)))
}

// keepFresh exchanges the token before it expires. A use extends it only at one replica, so a failover would need a login.
func (l *login) keepFresh(t *topology) {
	for pause := loginPause; t.ctx.Err() == nil; {
		sleep(t.ctx, jitter(pause), nil)
		if old := l.token(); old != "" {
			pause = cmp.Or(l.exchange(t, old), min(pause, timeout))
		}
	}
}

// exchange returns the pause before the next one, or 0 if it has failed.
func (l *login) exchange(t *topology, old string) time.Duration {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	route := t.wait(ctx)
	if route == nil {
		return 0
	}
	// A login at a former leader would block those of the calls.
	defer context.AfterFunc(route.ctx, cancel)()
	var trailer metadata.MD
	withToken := metadata.AppendToOutgoingContext(ctx, "token", old)
	// The response has only trailers, which gRPC reports as an error.
	err := route.conn.Invoke(withToken, "/quorate.proxy.v1.Proxy/RenewToken", &wire.Empty{}, &wire.Empty{}, grpc.Trailer(&trailer))
	if status.Code(err) == codes.Unauthenticated {
		// The password has changed. If this login fails, the next exchange repeats it.
		_ = l.renew(ctx, route.conn, old)
	}
	ttl, err := strconv.Atoi(value(trailer, "quorate-token-ttl-ms"))
	if err != nil {
		return 0
	}
	l.latest.CompareAndSwap(old, value(trailer, "quorate-token"))
	return time.Duration(ttl) * time.Millisecond / renewalsPerTTL
}

// followPasswordFile logs in with a new password as soon as the cluster has it, so that no failover has to.
func (l *login) followPasswordFile(t *topology) {
	for l.config.PasswordFile != "" && t.ctx.Err() == nil {
		sleep(t.ctx, jitter(loginPause), nil)
		l.switchPassword(t)
	}
}

// switchPassword changes nothing unless the cluster accepts a new password from the file.
func (l *login) switchPassword(t *topology) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	if l.token() == "" || !l.lock(ctx) {
		return
	}
	password, isNew := l.readPassword()
	l.unlock()
	if !isNew {
		return
	}
	if !l.config.isBuiltIn() {
		// A try of the password would cost a hash. The exchange logs in once the cluster rejects the token.
		l.exchange(t, l.token())
		return
	}
	route := t.wait(ctx)
	if route == nil {
		return
	}
	defer context.AfterFunc(route.ctx, cancel)()
	if token, err := l.requestToken(ctx, route.conn, password); err == nil && l.lock(ctx) {
		l.switchTo(password, token)
		l.unlock()
	}
}

func (l *login) switchTo(password, token string) {
	l.latest.Store(token)
	l.password, l.pausedUntil, l.pause = password, time.Time{}, 0
}
