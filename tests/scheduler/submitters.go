package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	quorate "quorate/clients/go"
	pb "quorate/examples/scheduler/go/schedulerpb"
	"quorate/tests/scheduler/check"
	"quorate/tests/scheduler/testbed"
)

const (
	submitInterval = 40 * time.Millisecond
	directInterval = 250 * time.Millisecond
)

// submitters create jobs until their context ends, and then wait for the calls in flight.
type submitters struct {
	sync.WaitGroup
	journal journal
	// accepted counts the jobs of the client that follows the leader.
	payloads, accepted atomic.Int64
}

func (s *submitters) nextPayload() string { return fmt.Sprint("job-", s.payloads.Add(1)) }

// followLeader submits as an application does.
func (s *submitters) followLeader(ctx context.Context, config quorate.Config) error {
	conn, err := quorate.NewConn(config)
	if err != nil {
		return err
	}
	s.Go(func() {
		for payload := s.nextPayload(); ctx.Err() == nil; sleep(ctx, submitInterval) {
			if err := s.submit(conn, "", payload); err != nil {
				s.journal.add(check.Event{Kind: check.CallFailed, Payload: payload, Error: "Submit: " + err.Error()})
				continue
			}
			s.accepted.Add(1)
			payload = s.nextPayload()
		}
	})
	return nil
}

// stayWith submits to one replica from its own host, so that a leader still gets calls while it is cut off or frozen.
func (s *submitters) stayWith(ctx context.Context, replica *testbed.Node) error {
	conn, err := testbed.Connect(replica.Endpoint(), grpc.WithContextDialer(replica.Dial))
	if err != nil {
		return err
	}
	s.Go(func() {
		for ; ctx.Err() == nil; sleep(ctx, directInterval) {
			s.Go(func() {
				var trailer metadata.MD
				payload := s.nextPayload()
				err := s.submit(conn, replica.Name, payload, grpc.Trailer(&trailer))
				if err != nil && slices.Contains(trailer["quorate-outcome"], "not-executed") {
					s.journal.add(check.Event{Kind: check.Rejected, Host: replica.Name, Payload: payload})
				}
			})
		}
	})
	return nil
}

func (s *submitters) submit(conn grpc.ClientConnInterface, replica, payload string, options ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout)
	defer cancel()
	response, err := pb.NewSchedulerClient(conn).Submit(ctx, &pb.SubmitRequest{Payload: payload}, options...)
	if err == nil {
		s.journal.add(check.Event{Kind: check.Accepted, Host: replica, ID: response.Id, Payload: payload})
	}
	return err
}
