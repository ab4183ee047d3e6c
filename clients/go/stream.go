package quorate

import (
	"context"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// NewStream opens a stream to the leader. Generated clients use it.
//
// The stream fails with Unavailable when the leader changes. A call with one request is resent if it was not executed;
// a call that streams its requests is never resent.
func (c *Conn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	// A call that cannot be resent must not start with an expired token.
	call := call{conn: c, ctx: ctx, needsLogin: desc.ClientStreams && c.config.User != "", staleToken: c.login.token()}
	s := &stream{call: call, desc: desc, method: method, options: options}
	if err := s.open(); err != nil {
		return nil, err
	}
	return s, nil
}

type stream struct {
	grpc.ClientStream
	call    call
	attempt *attempt
	// Runs until the first response.
	overdue *time.Timer
	// Ends the attempt's wait for its first response. It may be called more than once.
	endWait func()
	desc    *grpc.StreamDesc
	method  string
	options []grpc.CallOption
	// The only request, for as long as it may be resent.
	request any
	err     error
}

func (s *stream) open() error {
	topology := s.call.conn.topology
	topology.beginWait()
	defer topology.endWait()
	for {
		attempt, err := s.call.begin()
		if err != nil {
			return err
		}
		opened, err := attempt.route.conn.NewStream(attempt.ctx, s.desc, s.method, s.options...)
		if err == nil {
			topology.beginWait()
			endWait := sync.OnceFunc(topology.endWait)
			// The caller may cancel the stream without reading its end.
			context.AfterFunc(attempt.ctx, func() { attempt.cancel(); endWait() })
			s.ClientStream, s.attempt, s.overdue, s.endWait = opened, attempt, attempt.route.expectResponse(), endWait
			return nil
		}
		attempt.cancel()
		if err := s.call.retry(attempt, err, nil, false); err != nil {
			return err
		}
	}
}

func (s *stream) SendMsg(request any) error {
	if !s.desc.ClientStreams {
		s.request = request
		if message, ok := request.(proto.Message); ok {
			s.request = proto.Clone(message)
		}
	}
	err := s.ClientStream.SendMsg(request)
	if err != nil && err != io.EOF {
		s.attempt.cancel()
	}
	return err
}

func (s *stream) RecvMsg(response any) error {
	for s.err == nil {
		err := s.ClientStream.RecvMsg(response)
		s.overdue.Stop()
		s.endWait()
		if err != nil {
			s.err = s.resend(err)
			continue
		}
		s.attempt.route.link.heardAt.setNow()
		s.request = nil
		if !s.desc.ServerStreams {
			s.attempt.cancel()
		}
		return nil
	}
	return s.err
}

// Header returns the headers of the attempt that the leader accepts.
func (s *stream) Header() (metadata.MD, error) {
	for {
		header, err := s.ClientStream.Header()
		if header != nil || err != nil || s.desc.ClientStreams || s.err != nil {
			return header, err
		}
		// A stream without headers has ended without a message.
		s.err = s.resend(s.ClientStream.RecvMsg(nil))
	}
}

// resend starts the next attempt, or returns the stream's error.
func (s *stream) resend(err error) error {
	s.attempt.cancel()
	if err == io.EOF {
		return err
	}
	if s.request == nil {
		s.call.followRedirect(s.Trailer())
		return s.call.interrupted(s.attempt, err, s.Trailer())
	}
	if err := s.call.retry(s.attempt, err, s.Trailer(), true); err != nil {
		return err
	}
	if err := s.open(); err != nil {
		return err
	}
	return s.SendMsg(s.request)
}
