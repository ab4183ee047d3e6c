package quorate

import (
	"io"
	"net"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"quorate/clients/go/internal/wire"
)

// front listens in place of a node. It loses all from a large packet on, or once the connection is forgotten.
func (f *fake) front(node uint64, mtu int) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	equal(f.T, err, nil)
	f.Cleanup(func() { listener.Close() })
	serve := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", f.listening[node-1])
		if err != nil {
			return
		}
		defer server.Close()
		go io.Copy(client, server)
		number := f.accepted.Add(1)
		for packet := make([]byte, 1<<16); err == nil; {
			var length int
			if length, err = client.Read(packet); length > mtu || number <= f.forgotten.Load() {
				io.Copy(io.Discard, client)
				return
			}
			server.Write(packet[:length])
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go serve(client)
		}
	}()
	f.members[node-1].ClientAddress = listener.Addr().String()
}

func TestACallThatStallsAtTheLeaderIsResentThroughAnotherReplica(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true}, func(f *fake) {
		f.seed = 1
		f.front(1, 1400)
		f.front(2, 1<<16)
		f.front(3, 1<<16)
	})
	result := make(chan error, 1)
	request := wrapperspb.String(strings.Repeat("x", 4000))
	go func() { result <- f.conn.Invoke(f.ctx, "/test.Service/Method", request, &wire.Empty{}) }()
	// The first attempt's headers can arrive in a small packet of their own, so only a whole request gets a response.
	for done := false; !done; {
		select {
		case attempt := <-f.arrivals:
			equal(t, attempt.node == 1 || attempt.header("quorate-forward") != "", true)
			go func() {
				if attempt.RecvMsg(&wrapperspb.StringValue{}) == nil {
					attempt.respond(&wire.Empty{})
				}
			}()
		case err := <-result:
			equal(t, err, nil)
			done = true
		}
	}
	equal(t, f.replacingProbes.Load() > 0, true)

	f.elect(2, 2)
	for route, changed := f.conn.topology.currentRoute(); route == nil || route.node != 2; route, changed = f.conn.topology.currentRoute() {
		<-changed
	}
	next := f.invoke("/test.Service/Method")
	f.at(2).respond(&wire.Empty{})
	equal(t, <-next, nil)
}

func TestAClientBehindALoadBalancerDoesNotDialWhileItsReplicaFollowsTheLeader(t *testing.T) {
	t.Parallel()
	f := newFake(t, Config{}, func(f *fake) {
		f.hidesMembers = true
		f.failingForwards.Store(2)
	})
	f.conn.topology.beginWait()
	route := f.conn.topology.wait(f.ctx)
	equal(t, route != nil && route.isDetour, true)
	equal(t, f.watches.Load(), 1)
}

func TestAForgottenConnectionIsReplacedByTheOneThatTheSearchHasDialled(t *testing.T) {
	t.Parallel()
	f := newFake(t, Config{RequestIDs: true}, func(f *fake) {
		f.seed, f.hidesMembers = 1, true
		f.front(1, 1<<16)
	})
	f.conn.topology.wait(f.ctx)
	f.forgotten.Store(f.accepted.Load())
	result := f.invoke("/test.Service/Method")
	f.at(1).respond(&wire.Empty{})
	equal(t, <-result, nil)
	equal(t, f.replacingProbes.Load() > 0, true)
	equal(t, f.conn.topology.wait(f.ctx).isDetour, false)
}
