// Package quorate connects Go programs to a Quorate cluster. [Conn] makes any generated gRPC client follow the leader.
// [Pool] changes and lists the items of a pool, and [Worker] runs them.
package quorate

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// Enough for the largest page of a listing.
const responseBytesMax = 64 << 20

// Without fixed windows, gRPC measures the bandwidth with a ping after each message of an idle connection.
const streamWindowBytes, connectionWindowBytes = 4 << 20, 16 << 20

// Conn sends each call to the leader. It is safe for concurrent use.
//
// A call waits for a leader until its context ends, and is resent if it was not executed. When the leader changes, the
// calls in flight fail with Unavailable and an unknown outcome, except that unary calls with a request id are resent.
type Conn struct {
	config   Config
	topology *topology
	login    login
	slots    slots
	writes   *writes
	// The server keeps a stored response for longer than this.
	resendFor time.Duration
}

var _ grpc.ClientConnInterface = (*Conn)(nil)

// NewConn checks the configuration, and connects in the background.
func NewConn(config Config) (*Conn, error) {
	switch {
	case config.TLS != nil:
		return newConn(config, credentials.NewTLS(config.TLS))
	case config.isBuiltIn() && !asksForPlaintext(config.Seeds):
		return newConn(config, newPasswordTLS(config))
	case config.User != "" && asksForPlaintext(config.Seeds):
		slog.Warn("a seed of Quorate has http://, so the password travels in the clear")
	}
	return newConn(config, insecure.NewCredentials())
}

func newConn(config Config, transport credentials.TransportCredentials) (*Conn, error) {
	hasTLS := transport.Info().SecurityProtocol == "tls"
	seeds, err := parseSeeds(config.Seeds, hasTLS)
	if err != nil {
		return nil, err
	}
	password, err := config.password()
	if err != nil {
		return nil, err
	}
	if !hasTLS && !asksForPlaintext(config.Seeds) && isMistypedBuiltIn(config.User, password) {
		return nil, errMistypedBuiltIn
	}
	options := append([]grpc.DialOption{
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(responseBytesMax)),
		grpc.WithInitialWindowSize(streamWindowBytes),
		grpc.WithInitialConnWindowSize(connectionWindowBytes),
	}, config.DialOptions...)
	c := &Conn{
		config:    config,
		topology:  newTopology(seeds, transport, options),
		login:     login{config: config, password: password, busy: make(chan struct{}, 1)},
		writes:    newWrites(),
		resendFor: time.Minute,
	}
	c.login.handshake, _ = transport.(*passwordTLS)
	if config.User != "" {
		c.topology.watchers.Go(func() { c.login.keepFresh(c.topology) })
		c.topology.watchers.Go(func() { c.login.followPasswordFile(c.topology) })
	}
	return c, nil
}

// Close cancels all calls and closes the connections.
func (c *Conn) Close() error {
	c.topology.close()
	return nil
}

// Invoke makes a unary call. Generated clients use it.
func (c *Conn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) (err error) {
	var trailer metadata.MD
	headers, _ := metadata.FromOutgoingContext(ctx)
	repeatable := value(headers, requestIDHeader) != "" || method == registerMethod ||
		strings.HasPrefix(method, poolsService) || strings.HasPrefix(method, itemsService) || strings.HasPrefix(method, policiesService)
	if c.config.RequestIDs && !repeatable && !isBuiltIn(method) {
		slot := c.slots.take()
		ctx, repeatable = metadata.AppendToOutgoingContext(ctx, requestIDHeader, slot.String()), true
		defer func() {
			// After any other result, the server may still be running the call.
			if err == nil || value(trailer, outcomeTrailer) == "executed" {
				c.slots.release(slot)
			}
		}()
	}
	c.topology.beginWait()
	defer c.topology.endWait()
	call := call{conn: c, ctx: ctx, repeatable: repeatable}
	defer func() {
		if err != nil && !call.resendUntil.IsZero() {
			trailer = metadata.Pairs(outcomeTrailer, "unknown")
			setTrailer(options, trailer)
		}
	}()
	for {
		attempt, err := call.begin()
		if err != nil {
			return err
		}
		// gRPC sets the peer only if it has opened a stream.
		var server peer.Peer
		trailer = nil
		options := append(slices.Clip(options), grpc.Trailer(&trailer), grpc.Peer(&server))
		overdue := attempt.route.expectResponse()
		err = attempt.route.conn.Invoke(attempt.ctx, method, request, response, options...)
		overdue.Stop()
		attempt.cancel()
		if err == nil {
			attempt.route.link.heardAt.setNow()
			return nil
		}
		if err := call.retry(attempt, err, trailer, server.Addr != nil); err != nil {
			return err
		}
	}
}

func setTrailer(options []grpc.CallOption, trailer metadata.MD) {
	for _, option := range options {
		if option, ok := option.(grpc.TrailerCallOption); ok {
			*option.TrailerAddr = trailer
		}
	}
}
