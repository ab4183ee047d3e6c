package quorate

import (
	"context"
	"errors"
	"io"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

func readyAt(key string, token uint64, position string, snapshot bool) *wire.WatchRoutesResponse {
	owners := []*wire.OwnerRoutes{{Name: "w", Items: []*wire.ItemRoute{{Key: key, Token: token}}}}
	return &wire.WatchRoutesResponse{Owners: owners, Position: []byte(position), Snapshot: snapshot}
}

// openRoutes returns a table in which "a" has the token 1. The first replica is unavailable.
func openRoutes(t *testing.T) (*fake, *Routes, arrival) {
	t.Parallel()
	f, streams := newFake(t, Config{}), make(chan arrival, 1)
	equal(t, f.conn.topology.wait(f.ctx).node, 1)
	go func() {
		(<-f.arrivals).fail(codes.Unavailable, "")
		stream := <-f.arrivals
		stream.SendMsg(readyAt("a", 1, "first", true))
		streams <- stream
	}()
	routes, err := f.conn.Pool("p").Routes(f.ctx)
	equal(t, err, nil)
	return f, routes, <-streams
}

func TestRoutesLeaveASilentReplicaAndDiscardItsPartialSnapshot(t *testing.T) {
	f, routes, silent := openRoutes(t)
	silent.SendMsg(readyAt("partial", 2, "", true))
	next, request := <-f.arrivals, &wire.WatchRoutesRequest{}
	equal(t, next.RecvMsg(request), nil)
	equal(t, next.node != silent.node && string(request.Position) == "first", true)
	for _, step := range []struct {
		key      string
		snapshot bool
		items    int
	}{{"b", false, 2}, {"c", true, 1}} {
		next.SendMsg(readyAt(step.key, 3, "later", step.snapshot))
		_, err := routes.Owner(f.ctx, step.key)
		equal(t, err, nil)
		equal(t, len(routes.items), step.items)
	}
}

func TestCallIdempotentRetriesTheSameOwnerAndCancelsAHungAttempt(t *testing.T) {
	f, routes, stream := openRoutes(t)
	var tokens []uint64
	err := routes.CallIdempotent(f.ctx, "a", func(ctx context.Context, owner Owner) (bool, error) {
		if tokens = append(tokens, owner.Token); len(tokens) == 2 {
			stream.SendMsg(readyAt("a", 2, "second", false))
			<-ctx.Done()
		}
		return len(tokens) == 1, io.EOF
	})
	equal(t, err, io.EOF)
	equal(t, [3]uint64(tokens), [3]uint64{1, 1, 2})

	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	err = routes.CallIdempotent(ctx, "a", func(context.Context, Owner) (bool, error) { cancel(); return true, io.EOF })
	equal(t, errors.Is(err, context.Canceled) && errors.Is(err, io.EOF), true)
	routes.Close()
	<-stream.Context().Done()
}

func TestCallRepeatsOnlyAnAttemptThatWasNotExecuted(t *testing.T) {
	f, routes, stream := openRoutes(t)
	attempts := 0
	err := routes.Call(f.ctx, "a", func(context.Context, Owner) error {
		if attempts++; attempts == 1 {
			return errors.Join(ErrNotExecuted, io.ErrClosedPipe)
		}
		return io.EOF
	})
	equal(t, err, io.EOF)
	err = routes.Call(f.ctx, "a", func(ctx context.Context, _ Owner) error {
		attempts++
		stream.SendMsg(readyAt("a", 2, "second", false))
		<-ctx.Done()
		return ctx.Err()
	})
	equal(t, err, context.Canceled)
	equal(t, attempts, 3)
}

func TestRoutesFailIfTheServerLacksTheMethod(t *testing.T) {
	t.Parallel()
	f := newFake(t, Config{})
	go func() {
		for a := range f.arrivals {
			a.fail(codes.Unimplemented, "")
		}
	}()
	_, err := f.conn.Pool("p").Routes(f.ctx)
	equal(t, status.Code(err), codes.Unimplemented)
}

func TestCallIdempotentCancelsAHungAttemptWhenItsItemIsDeleted(t *testing.T) {
	f, routes, stream := openRoutes(t)
	go func() { (<-f.arrivals).respond(&wire.ListPoolItemsResponse{}) }()
	err := routes.CallIdempotent(f.ctx, "a", func(ctx context.Context, _ Owner) (bool, error) {
		stream.SendMsg(&wire.WatchRoutesResponse{Deleted: []string{"a"}, Position: []byte("second")})
		<-ctx.Done()
		return false, ctx.Err()
	})
	equal(t, errors.Is(err, ErrNoSuchItem), true)
}
