package quorate

import (
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

const own = "/jobs.Jobs/Submit"

func TestACallThatWasNotExecutedIsResent(t *testing.T) {
	f := newFake(t, Config{})
	result := f.invoke(own)
	f.at(1).fail(codes.Unavailable, "not-executed")
	f.at(1).fail(codes.ResourceExhausted, "not-executed")
	f.redirect(f.at(1), 2, 5)
	f.redirect(f.at(2), 3, 4)
	f.redirect(f.at(2), 3, 5)
	f.at(3).respond(&wire.Empty{})
	equal(t, <-result, nil)
}

func TestFinalErrorsAreNotResent(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true})
	for code, trailers := range map[codes.Code][]string{
		codes.Unavailable:        {"executed"},
		codes.ResourceExhausted:  {"not-executed", "quorate-reason", "SESSION_LIMIT"},
		codes.FailedPrecondition: {"not-executed"},
		codes.Unauthenticated:    {"not-executed"},
		codes.Unimplemented:      {""},
	} {
		result := f.invoke(own)
		f.at(1).fail(code, trailers[0], trailers[1:]...)
		equal(t, status.Code(<-result), code)
	}
}

func TestAnErrorOfTheHandlerDoesNotSettleAnEarlierAttempt(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true})
	var trailer metadata.MD
	result := f.invoke(own, grpc.Trailer(&trailer))
	f.at(1).fail(codes.Unavailable, "unknown")
	f.at(1).fail(codes.ResourceExhausted, "executed")
	equal(t, status.Code(<-result), codes.Unavailable)
	equal(t, value(trailer, outcomeTrailer), "unknown")
}

func TestANewLeaderFailsACallWithoutARequestID(t *testing.T) {
	for _, method := range []string{own, "/etcdserverpb.KV/Put"} {
		f := newFake(t, Config{RequestIDs: method != own})
		result := f.invoke(method)
		frozen := f.at(1)
		f.elect(2, 2)
		equal(t, status.Code(<-result), codes.Unavailable)
		<-frozen.Context().Done()
	}
}

func TestARequestIDSurvivesAFreezeAndACrash(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true})
	result := f.invoke(own)
	id := f.at(1).header(requestIDHeader)
	equal(t, regexp.MustCompile(`^[0-9a-f]{32}-1$`).MatchString(id), true)
	f.elect(2, 2)
	second := f.at(2)
	equal(t, second.header(requestIDHeader), id)
	equal(t, second.header("quorate-resend"), "1")
	f.servers[1].Stop()
	f.elect(3, 3)
	last := f.at(3)
	equal(t, last.header(requestIDHeader), id)
	last.respond(&wire.Empty{})
	equal(t, <-result, nil)

	f.invoke(own)
	equal(t, f.at(3).header(requestIDHeader), id[:33]+"2")
	f.invoke(own)
	equal(t, strings.HasPrefix(f.at(3).header(requestIDHeader), id[:32]), false)
}

func TestResendsEndAndTheirSlotIsDropped(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true})
	f.conn.resendFor = 0
	result := f.invoke(own)
	first := f.at(1)
	first.fail(codes.Unavailable, "unknown")
	equal(t, status.Code(<-result), codes.Unavailable)
	f.invoke(own)
	equal(t, f.at(1).header(requestIDHeader)[:32] == first.header(requestIDHeader)[:32], false)
}

func TestARejectedResendStaysUnknown(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true})
	var trailer metadata.MD
	result := f.invoke(own, grpc.Trailer(&trailer))
	f.at(1).fail(codes.Unavailable, "unknown")
	f.at(1).fail(codes.PermissionDenied, "not-executed")
	equal(t, status.Code(<-result), codes.Unavailable)
	equal(t, value(trailer, outcomeTrailer), "unknown")
}

func TestAResendOfACommittedCallKeepsItsError(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true})
	var trailer metadata.MD
	result := f.invoke(own, grpc.Trailer(&trailer))
	f.at(1).fail(codes.Unavailable, "unknown")
	f.at(1).fail(codes.AlreadyExists, "executed", committedTrailer, "1")
	equal(t, status.Code(<-result), codes.AlreadyExists)
	equal(t, value(trailer, committedTrailer), "1")
}

func TestAnExpiredTokenIsReplaced(t *testing.T) {
	f := newFake(t, Config{User: "u", Password: "p"})
	for _, token := range []string{"first", "second"} {
		result := f.invoke(own)
		f.at(1).fail(codes.Unauthenticated, "not-executed", "quorate-reason", "UNSPECIFIED")
		f.at(1).respond(&wire.AuthenticateResponse{Token: token})
		resent := f.at(1)
		equal(t, resent.header("token"), token)
		resent.respond(&wire.Empty{})
		equal(t, <-result, nil)
	}
}

func TestAStreamFollowsARedirectAndEndsWithItsLeader(t *testing.T) {
	for _, readsHeader := range []bool{false, true} {
		f := newFake(t, Config{})
		stream, err := f.conn.NewStream(f.ctx, &grpc.StreamDesc{ServerStreams: true}, own)
		equal(t, err, nil)
		equal(t, stream.SendMsg(&wire.LeaderHint{Term: 7}), nil)
		f.redirect(f.at(1), 2, 2)
		go func() {
			resent, request := <-f.arrivals, &wire.LeaderHint{}
			resent.RecvMsg(request)
			resent.SendMsg(request)
		}()
		if readsHeader {
			header, _ := stream.Header()
			equal(t, header != nil, true)
		}
		response := &wire.LeaderHint{}
		equal(t, stream.RecvMsg(response), nil)
		equal(t, response.Term, 7)
		f.elect(3, 3)
		equal(t, status.Code(stream.RecvMsg(response)), codes.Unavailable)
	}
}

func TestCloseEndsCalls(t *testing.T) {
	f := newFake(t, Config{RequestIDs: true})
	result := f.invoke(own)
	f.at(1)
	f.conn.Close()
	equal(t, <-result, errClosed)
	equal(t, <-f.invoke(own), errClosed)
}

func TestAnotherClusterIsNotFollowed(t *testing.T) {
	f := newFake(t, Config{})
	route := f.conn.topology.wait(f.ctx)
	leader := &wire.LeaderHint{NodeId: 2, Term: 9, Address: f.members[1].ClientAddress}
	dialer, r := f.conn.topology.dialer(leader.Address), &replica{}
	other, err := dialer.connect(f.ctx)
	equal(t, err, nil)
	other.firstReport = &wire.Topology{ClusterId: []byte("other"), Leader: leader}
	f.conn.topology.learnLeader(other.firstReport)
	f.conn.topology.watch(f.ctx, other, r)
	equal(t, r.err, errOtherCluster)
	equal(t, f.conn.topology.wait(f.ctx), route)
}

func TestLoginsAreChecked(t *testing.T) {
	for _, config := range []Config{{User: "u"}, {Password: "p"}, {User: "u", PasswordFile: t.TempDir()}} {
		_, err := config.password()
		equal(t, err != nil, true)
	}
}
