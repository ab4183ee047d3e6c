package quorate

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

// A fake cluster serves its topology, and hands every other call to the test. Node 1 leads at first.
type fake struct {
	*testing.T
	ctx      context.Context
	conn     *Conn
	members  []*wire.MemberInfo
	servers  []*grpc.Server
	arrivals chan arrival
	seed     uint64
	// The servers' own addresses.
	listening []string
	// The forwarded probes that named the connection to replace.
	replacingProbes atomic.Int32
	// While this is set, the probes for the leader are counted and get no response.
	isLeaderSlow  atomic.Bool
	heldProbes    atomic.Int32
	tokenRenewals atomic.Int32
	rejectsTokens atomic.Bool
	// The ordinary topology streams so far: one for each connection. Then the hurried ones that are open.
	watches, hurriedWatches atomic.Int32
	// Whether only hurried streams name a new leader.
	staggersForever bool
	// This many more calls fail that are forwarded to node 1, as they do when it is dead.
	failingForwards atomic.Int32
	// The connections that the fronts have accepted, and how many of the first are forgotten, as by a NAT.
	accepted, forgotten atomic.Int32
	// The members advertise an address that nothing listens at, as behind a load balancer.
	hidesMembers bool
	// If set, a topology stream that opens at the address of node 2 gets this replica's reports.
	impostor atomic.Pointer[wire.Topology]

	mu      sync.Mutex
	leader  *wire.LeaderHint
	elected chan struct{}
}

type arrival struct {
	grpc.ServerStream
	node   uint64
	result chan error
}

func newFake(t *testing.T, config Config, setups ...func(*fake)) *fake {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	f := &fake{T: t, seed: 3, ctx: ctx, arrivals: make(chan arrival, 100), elected: make(chan struct{})}
	for i := range uint64(3) {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		equal(t, err, nil)
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return f.serve(i+1, s) }))
		go server.Serve(listener)
		t.Cleanup(server.Stop)
		f.servers = append(f.servers, server)
		f.listening = append(f.listening, listener.Addr().String())
		f.members = append(f.members, &wire.MemberInfo{NodeId: i + 1, ClientAddress: listener.Addr().String()})
	}
	f.mu.Lock()
	for _, setup := range setups {
		setup(f)
	}
	f.mu.Unlock()
	config.Seeds = []string{"http://" + f.members[f.seed-1].ClientAddress}
	if f.hidesMembers {
		for _, member := range f.members {
			member.ClientAddress = "127.0.0.1:1"
		}
	}
	f.elect(1, 1)
	conn, err := NewConn(config)
	equal(t, err, nil)
	t.Cleanup(func() { conn.Close() })
	f.conn = conn
	return f
}

func (f *fake) elect(node, term uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.leader = &wire.LeaderHint{NodeId: node, Term: term, Address: f.members[node-1].ClientAddress}
	close(f.elected)
	f.elected = make(chan struct{})
}

func (f *fake) serve(node uint64, stream grpc.ServerStream) error {
	result := make(chan error, 1)
	call := arrival{stream, node, result}
	method, _ := grpc.MethodFromServerStream(stream)
	// A forwarded call shows the test where it has arrived.
	if target, err := strconv.ParseUint(call.header("quorate-forward"), 10, 64); err == nil {
		node = target
		if node == 1 && f.failingForwards.Add(-1) >= 0 {
			return status.Error(codes.Unavailable, "cannot reach node 1")
		}
	}
	identity := &wire.Topology{ClusterId: []byte("fake"), NodeId: node}
	if impostor := f.impostor.Load(); impostor != nil && node == 2 {
		identity = impostor
	}
	var watch wire.WatchTopologyRequest
	if method == watchTopologyMethod {
		if err := stream.RecvMsg(&watch); err != nil {
			return err
		}
		if watch.Hurried {
			f.hurriedWatches.Add(1)
			defer f.hurriedWatches.Add(-1)
		}
	}
	for isFirst := true; ; isFirst = false {
		var elected chan struct{}
		if method == watchTopologyMethod {
			f.mu.Lock()
			if isFirst && !watch.Hurried {
				f.watches.Add(1)
			}
			stream.SetHeader(metadata.Pairs("quorate-connection-id", "7"))
			stream.SendMsg(&wire.Topology{ClusterId: identity.ClusterId, NodeId: identity.NodeId, Leader: f.leader, Members: f.members})
			if watch.Hurried || !f.staggersForever {
				elected = f.elected
			}
			f.mu.Unlock()
		} else if method == "/quorate.v1.Paths/Probe" && f.isLeaderSlow.Load() && call.header("quorate-forward") != "" {
			f.heldProbes.Add(1)
		} else if method == "/quorate.v1.Paths/Probe" {
			var request wire.ProbePathRequest
			if err := stream.RecvMsg(&request); err != nil {
				return err
			}
			if call.header("quorate-forward") != "" && request.Replaces == 7 {
				f.replacingProbes.Add(1)
			}
			return stream.SendMsg(&wire.Empty{})
		} else if method == "/quorate.proxy.v1.Proxy/RenewToken" && f.rejectsTokens.Load() {
			return status.Error(codes.Unauthenticated, "the password has changed")
		} else if method == "/quorate.proxy.v1.Proxy/RenewToken" {
			stream.SetTrailer(metadata.Pairs("quorate-token", call.header("token"), "quorate-token-ttl-ms", "86400000"))
			f.tokenRenewals.Add(1)
			return status.Error(codes.Unimplemented, "tokens are scripted")
		} else {
			f.arrivals <- call
		}
		select {
		case <-elected:
		case err := <-result:
			return err
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

func (f *fake) invoke(method string, options ...grpc.CallOption) <-chan error {
	result := make(chan error, 1)
	go func() { result <- f.conn.Invoke(f.ctx, method, &wire.Empty{}, &wire.Empty{}, options...) }()
	return result
}

// at returns the next call, which must arrive at this node.
func (f *fake) at(node uint64) (a arrival) {
	f.Helper()
	select {
	case a = <-f.arrivals:
	case <-f.ctx.Done():
	}
	equal(f.T, a.node, node)
	return a
}

func (f *fake) redirect(a arrival, node, term uint64) {
	a.fail(codes.FailedPrecondition, "not-executed", "quorate-leader-id", fmt.Sprint(node),
		"quorate-leader-term", fmt.Sprint(term), "quorate-leader-address", f.members[node-1].ClientAddress)
}

func (a arrival) header(key string) string {
	headers, _ := metadata.FromIncomingContext(a.Context())
	return value(headers, key)
}

func (a arrival) respond(response any) {
	a.result <- a.SendMsg(response)
}

func (a arrival) fail(code codes.Code, outcome string, trailers ...string) {
	if outcome != "" {
		a.SetTrailer(metadata.Pairs(append(trailers, outcomeTrailer, outcome)...))
	}
	a.result <- status.Error(code, "scripted")
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}
