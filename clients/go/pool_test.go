package quorate

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"quorate/clients/go/internal/wire"
)

func (f *fake) put(ctx context.Context) <-chan error {
	result := make(chan error, 1)
	go func() { result <- f.conn.Pool("p").Put(ctx, "a", nil, 1) }()
	return result
}

func (f *fake) putAt(node uint64) (arrival, *wire.RequestId) {
	a, request := f.at(node), &wire.PutPoolItemRequest{}
	equal(f.T, a.RecvMsg(request), nil)
	return a, request.Request
}

func TestAPutGetsANewIDOnlyIfItWasNotExecuted(t *testing.T) {
	f := newFake(t, Config{})
	result := f.put(f.ctx)
	f.at(1).fail(codes.Unavailable, "unknown")
	f.at(1).respond(&wire.RegisterResponse{AnswersMax: 1024})
	a, evicted := f.putAt(1)
	a.fail(codes.Aborted, "not-executed", "quorate-reason", "CLIENT_UNKNOWN")
	f.at(1).respond(&wire.RegisterResponse{AnswersMax: 1024})
	_, first := f.putAt(1)
	equal(t, string(first.ClientId) == string(evicted.ClientId), false)
	f.elect(2, 2)
	a, resent := f.putAt(2)
	equal(t, proto.Equal(first, resent), true)
	a.fail(codes.Aborted, "not-executed", "quorate-reason", "CLIENT_UNKNOWN")
	equal(t, status.Code(<-result), codes.Unavailable)
}

func TestPutsDoNotOutrunTheCachedResults(t *testing.T) {
	f := newFake(t, Config{})
	f.put(f.ctx)
	f.at(1).respond(&wire.RegisterResponse{AnswersMax: 3})
	slow := f.at(1)
	second := f.put(f.ctx)
	f.at(1).respond(&wire.Empty{})
	equal(t, <-second, nil)
	f.put(f.ctx)
	brief, cancel := context.WithTimeout(f.ctx, 50*time.Millisecond)
	defer cancel()
	equal(t, status.Code(<-f.put(brief)), codes.DeadlineExceeded)
	slow.respond(&wire.Empty{})
	_, id := f.putAt(1)
	equal(t, [2]uint64{id.Sequence, id.Floor}, [2]uint64{3, 3})
}
