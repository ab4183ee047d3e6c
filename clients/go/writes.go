package quorate

import (
	"bytes"
	"context"
	"crypto/rand"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

const registerMethod = "/quorate.v1.Clients/Register"

// writes numbers the writes to Quorate's own services, so that each is applied once however often it is resent.
type writes struct {
	// Full while a write waits for its number.
	numbering chan struct{}
	finished  chan struct{}

	mu         sync.Mutex
	client     []byte
	resultsMax uint64
	last       uint64
	// In ascending order.
	inFlight []uint64
}

func newWrites() *writes {
	return &writes{numbering: make(chan struct{}, 1), finished: make(chan struct{}, 1)}
}

func (c *Conn) write(ctx context.Context, method string, response any, request func(*wire.RequestId) any) error {
	for {
		id, err := c.writes.begin(ctx, c)
		if err != nil {
			return err
		}
		var trailer metadata.MD
		err = c.Invoke(ctx, method, request(id), response, grpc.Trailer(&trailer))
		// The cluster evicts idle clients. Invoke drops the reason if an earlier attempt may have been executed.
		evicted := value(trailer, "quorate-reason") == "CLIENT_UNKNOWN"
		c.writes.finish(id, evicted)
		if !evicted {
			return err
		}
	}
}

func (w *writes) begin(ctx context.Context, conn *Conn) (*wire.RequestId, error) {
	select {
	case w.numbering <- struct{}{}:
		defer func() { <-w.numbering }()
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		switch id, registered := w.next(); {
		case id != nil:
			return id, nil
		case !registered:
			if err := w.register(ctx, conn); err != nil {
				return nil, err
			}
		default:
			select {
			case <-w.finished:
			case <-ctx.Done():
			}
		}
	}
	return nil, status.FromContextError(ctx.Err()).Err()
}

func (w *writes) next() (id *wire.RequestId, registered bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// The cluster caches every result from the oldest write in flight on, up to a limit.
	if w.client == nil || (len(w.inFlight) > 0 && w.last+2-w.inFlight[0] >= w.resultsMax) {
		return nil, w.client != nil
	}
	w.last++
	w.inFlight = append(w.inFlight, w.last)
	return &wire.RequestId{ClientId: w.client, Sequence: w.last, Floor: w.inFlight[0]}, true
}

func (w *writes) register(ctx context.Context, conn *Conn) error {
	request, response := &wire.RegisterRequest{ClientId: make([]byte, 16)}, &wire.RegisterResponse{}
	if _, err := rand.Read(request.ClientId); err != nil {
		return err
	}
	if err := conn.Invoke(ctx, registerMethod, request, response); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.client, w.resultsMax = request.ClientId, uint64(response.AnswersMax)
	return nil
}

func (w *writes) finish(id *wire.RequestId, evicted bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight = slices.DeleteFunc(w.inFlight, func(sequence uint64) bool { return sequence == id.Sequence })
	if evicted && bytes.Equal(w.client, id.ClientId) {
		w.client = nil
	}
	notify(w.finished)
}
