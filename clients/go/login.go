package quorate

import (
	"context"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

// login holds the token that all calls of a connection share.
type login struct {
	config Config
	latest atomic.Value
	// Full during a login, so that concurrent calls share one.
	busy chan struct{}
}

func (l *login) token() string {
	token, _ := l.latest.Load().(string)
	return token
}

// renew replaces the stale token, unless another call already has. Only the code Unauthenticated is final.
func (l *login) renew(ctx context.Context, conn *grpc.ClientConn, stale string) error {
	select {
	case l.busy <- struct{}{}:
		defer func() { <-l.busy }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if l.token() != stale {
		return nil
	}
	password, err := l.config.password()
	if err != nil {
		return err
	}
	request, response := &wire.AuthenticateRequest{Name: l.config.User, Password: password}, &wire.AuthenticateResponse{}
	err = conn.Invoke(ctx, "/etcdserverpb.Auth/Authenticate", request, response)
	switch result := status.Convert(err); {
	// "auth: " is for a user without a password.
	case result.Code() == codes.InvalidArgument || strings.HasPrefix(result.Message(), "auth: "):
		return status.Errorf(codes.Unauthenticated, "cannot log in as %q: wrong user name or password", l.config.User)
	// FailedPrecondition: authentication is off.
	case err == nil || result.Code() == codes.FailedPrecondition:
		l.latest.Store(response.Token)
		return nil
	}
	return err
}
