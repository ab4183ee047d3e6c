package quorate

import (
	"cmp"
	"context"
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

// keepFresh exchanges the token before it expires. A use extends it only at one replica, so a failover would need a login.
func (l *login) keepFresh(t *topology) {
	for pause := tokenFirst; t.ctx.Err() == nil; {
		sleep(t.ctx, jitter(pause), nil)
		if old := l.token(); old != "" {
			pause = cmp.Or(l.exchange(t, old), min(pause, tokenRetry))
		}
	}
}

// exchange returns the pause before the next one, or 0 if it has failed.
func (l *login) exchange(t *topology, old string) time.Duration {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.ctx, "token", old), tokenRetry)
	defer cancel()
	var trailer metadata.MD
	if route := t.wait(ctx); route != nil {
		// The response has only trailers, which gRPC reports as an error.
		_ = route.conn.Invoke(ctx, "/quorate.proxy.v1.Proxy/RenewToken", &wire.Empty{}, &wire.Empty{}, grpc.Trailer(&trailer))
	}
	ttl, err := strconv.Atoi(value(trailer, "quorate-token-ttl-ms"))
	if err != nil {
		return 0
	}
	l.latest.CompareAndSwap(old, value(trailer, "quorate-token"))
	return time.Duration(ttl) * time.Millisecond / renewalsPerTTL
}
