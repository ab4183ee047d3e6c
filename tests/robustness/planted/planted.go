// Package planted falsifies one response between the replicas and the recording clients, to show that the checks can fail.
package planted

import (
	"context"
	"io"
	"log"
	"net"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

type Bug string

const (
	StaleRead    Bug = "stale read"
	DroppedEvent Bug = "dropped event"

	// Revisions is the length of a history in which the bug strikes, with writes before and after it.
	Revisions = 150
	// The bug strikes from this revision on.
	firstRevision = 50
	// A stale read is behind by more writes than the clients can have in flight.
	staleRevisions = 20
)

type relay struct {
	bug Bug

	mutex  sync.Mutex
	struck bool
	// firstReads has the first response to each linearizable read.
	firstReads map[string]*pb.RangeResponse
}

// Relay returns one endpoint in front of each given one, which must not use TLS. They serve until the program exits.
func Relay(bug Bug, endpoints []string) (relayed []string, err error) {
	r := &relay{bug: bug, firstReads: map[string]*pb.RangeResponse{}}
	for _, endpoint := range endpoints {
		replica, err := grpc.NewClient(strings.TrimPrefix(endpoint, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return nil, err
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error { return r.forward(call, replica) }))
		go server.Serve(listener)
		relayed = append(relayed, listener.Addr().String())
	}
	return relayed, nil
}

func (r *relay) forward(call grpc.ServerStream, replica *grpc.ClientConn) error {
	method, _ := grpc.MethodFromServerStream(call)
	headers, _ := metadata.FromIncomingContext(call.Context())
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(call.Context(), headers))
	defer cancel()
	upstream, err := replica.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return err
	}
	// An empty message keeps all fields as unknown ones.
	var request, response proto.Message = new(emptypb.Empty), new(emptypb.Empty)
	switch method {
	case pb.KV_Range_FullMethodName:
		request, response = new(pb.RangeRequest), new(pb.RangeResponse)
	case pb.Watch_Watch_FullMethodName:
		request, response = new(pb.WatchRequest), new(pb.WatchResponse)
	}
	if err := call.RecvMsg(request); err != nil {
		return err
	}
	go func() {
		for next := proto.Clone(request); upstream.SendMsg(next) == nil; {
			if next = new(emptypb.Empty); call.RecvMsg(next) != nil {
				break
			}
		}
		upstream.CloseSend()
	}()
	for {
		next := response.ProtoReflect().New().Interface()
		if err := upstream.RecvMsg(next); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if next = r.falsify(request, next); next == nil {
			continue
		}
		if err := call.SendMsg(next); err != nil {
			return err
		}
	}
}

// falsify gets the first request of a call and one response. It returns the response to send, if any.
func (r *relay) falsify(request, response proto.Message) proto.Message {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.struck {
		return response
	}
	switch response := response.(type) {
	case *pb.RangeResponse:
		read := request.(*pb.RangeRequest)
		if r.bug != StaleRead || read.Revision != 0 || response.Header.Revision < firstRevision {
			break
		}
		if first := r.firstReads[read.String()]; first == nil {
			r.firstReads[read.String()] = response
		} else if first.Header.Revision+staleRevisions <= response.Header.Revision {
			r.struck = true
			log.Println("a read at revision", response.Header.Revision, "gets the result of revision", first.Header.Revision)
			return first
		}
	case *pb.WatchResponse:
		// Only a watch of all keys lasts until the end, and so is sure to get a later event.
		watchesAll := string(request.(*pb.WatchRequest).GetCreateRequest().GetRangeEnd()) == "\x00"
		if r.bug != DroppedEvent || !watchesAll || len(response.Events) == 0 || response.Events[0].Kv.ModRevision < firstRevision {
			break
		}
		r.struck = true
		log.Println("a watch loses an event of revision", response.Events[0].Kv.ModRevision)
		// Without events, the response would be a progress notification.
		if response.Events = response.Events[1:]; len(response.Events) == 0 {
			return nil
		}
	}
	return response
}
