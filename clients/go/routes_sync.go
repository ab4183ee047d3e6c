package quorate

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

const (
	// The limit doubles after each silence, because the cause may be a slow link or a busy cluster.
	routesSilenceMin, routesSilenceMax = 3 * time.Second, 24 * time.Second
	// A wrong password costs the replica a hash.
	rejectedPause = 3 * time.Second
)

// A subscription keeps a table up to date from one replica after another, by the rules of pool_routes.proto.
type subscription struct {
	routes   *Routes
	node     uint64
	position []byte
	silence  time.Duration
}

func (s *subscription) follow() {
	r := s.routes
	for delay := retryMin; r.ctx.Err() == nil; delay = min(2*delay, redial) {
		began := time.Now()
		err := s.attempt()
		code := status.Code(err)
		rejected := code == codes.InvalidArgument || code == codes.Unauthenticated || code == codes.PermissionDenied ||
			code == codes.Unimplemented
		r.mu.Lock()
		r.err = err
		r.mu.Unlock()
		switch {
		case rejected && s.position == nil:
			r.stop(err)
		case rejected:
			slog.Warn("cannot update the routes", "pool", r.pool.name, "error", err)
			delay = rejectedPause
		case time.Since(began) > time.Second:
			delay = retryMin
		}
		sleep(r.ctx, jitter(delay), nil)
	}
}

// attempt reads from the next replica, and returns why that ended.
func (s *subscription) attempt() error {
	client := s.routes.pool.conn
	conn, node := client.topology.replicaAfter(s.node)
	if conn == nil {
		return cmp.Or(client.topology.denial(), errors.New(client.topology.describe()))
	}
	s.node = node
	ctx, cancel := context.WithCancel(s.routes.ctx)
	defer cancel()
	silent := time.AfterFunc(s.silence, cancel)
	token := client.login.token()
	err := s.read(ctx, conn, token, silent)
	if status.Code(err) == codes.Unauthenticated && client.config.User != "" {
		if err = client.login.renew(ctx, conn, token); err == nil {
			err = errors.New("the stream needed a new token")
		}
	}
	if !silent.Stop() {
		s.silence = min(2*s.silence, routesSilenceMax)
		return errNoResponse
	}
	return err
}

func (s *subscription) read(ctx context.Context, conn *grpc.ClientConn, token string, silent *time.Timer) error {
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", token)
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/quorate.v1.PoolRoutes/WatchRoutes")
	if err != nil {
		return err
	}
	if err := stream.SendMsg(&wire.WatchRoutesRequest{Pool: s.routes.pool.name, Position: s.position}); err != nil && err != io.EOF {
		return err
	}
	// The responses since the last position. A deleted item is nil.
	changes, snapshot := map[string]*Owner{}, false
	for ; ; silent.Reset(s.silence) {
		response := &wire.WatchRoutesResponse{}
		if err := stream.RecvMsg(response); err != nil {
			return err
		}
		if response.Snapshot {
			changes, snapshot = map[string]*Owner{}, true
		}
		for _, owner := range response.Owners {
			for _, item := range owner.Items {
				changes[item.Key] = &Owner{item.Key, owner.Name, owner.Address, item.Token}
			}
		}
		for _, key := range response.Unserved {
			changes[key] = &Owner{}
		}
		for _, key := range response.Deleted {
			changes[key] = nil
		}
		if len(response.Position) > 0 {
			s.routes.apply(changes, snapshot, response.Current)
			s.position, s.silence = response.Position, routesSilenceMin
			changes, snapshot = map[string]*Owner{}, false
		}
	}
}

func (r *Routes) apply(changes map[string]*Owner, snapshot, current bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if current || r.items == nil {
		r.currentAt, r.err = time.Now(), nil
	}
	if snapshot || r.items == nil {
		r.items = make(map[string]Owner, len(changes))
	}
	for key, owner := range changes {
		if owner == nil {
			delete(r.items, key)
		} else {
			r.items[key] = *owner
		}
		if r.keys != nil && !snapshot {
			r.updateKey(key, owner != nil)
		}
	}
	if r.keys != nil && snapshot {
		r.sortKeys()
	}
	close(r.changed)
	r.changed = make(chan struct{})
}
