package quorate

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

const (
	outcomeTrailer     = "quorate-outcome"
	committedTrailer   = "quorate-committed"
	retryMin, retryMax = 2 * time.Millisecond, 100 * time.Millisecond
)

var errClosed = status.Error(codes.Canceled, "the connection to Quorate is closed")

// A call is a series of attempts. It decides whether, when and where a request is resent.
type call struct {
	conn *Conn
	ctx  context.Context
	// The request may be resent although its outcome is unknown.
	repeatable bool
	// Log in before the next attempt, to replace staleToken.
	needsLogin bool
	staleToken string
	// Set by the first attempt whose outcome is unknown.
	resendUntil time.Time
	// How many attempts have such an outcome.
	unsettled int
	delay     time.Duration
	// The limit of the delay, if it is not retryMax.
	delayMax  time.Duration
	lastError error
}

// An attempt's context carries the token, and ends with the call or the route.
type attempt struct {
	ctx    context.Context
	cancel context.CancelFunc
	route  *route
	token  string
	began  time.Time
}

// begin waits for the leader, and logs in if necessary.
func (c *call) begin() (*attempt, error) {
	waiting := c.ctx
	if !c.resendUntil.IsZero() {
		var cancel context.CancelFunc
		waiting, cancel = context.WithDeadline(c.ctx, c.resendUntil)
		defer cancel()
	}
	for {
		route := c.conn.topology.wait(waiting)
		if route == nil {
			return nil, c.giveUp()
		}
		ctx, cancel := context.WithCancel(toNode(c.ctx, route.node))
		stop := context.AfterFunc(route.ctx, cancel)
		a := &attempt{ctx, func() { stop(); cancel() }, route, c.conn.login.token(), time.Now()}
		if !c.needsLogin {
			if a.token != "" {
				a.ctx = metadata.AppendToOutgoingContext(ctx, "token", a.token)
			}
			if c.unsettled > 0 {
				a.ctx = metadata.AppendToOutgoingContext(a.ctx, "quorate-resend", strconv.Itoa(c.unsettled))
			}
			return a, nil
		}
		overdue := route.expectResponse()
		err := c.conn.login.renew(ctx, route.conn, c.staleToken)
		overdue.Stop()
		a.cancel()
		if status.Code(err) == codes.Unauthenticated {
			return nil, c.rejected(err)
		}
		if c.needsLogin = err != nil; c.needsLogin {
			c.backOff(route, err)
		}
	}
}

// retry returns nil when the next attempt may begin, or else the call's error.
func (c *call) retry(a *attempt, err error, trailer metadata.MD, sent bool) error {
	code, outcome := status.Code(err), value(trailer, outcomeTrailer)
	if value(trailer, committedTrailer) != "" {
		// This error settles the earlier attempts.
		c.resendUntil = time.Time{}
	}
	if outcome == "executed" {
		return c.rejected(err)
	}
	c.followRedirect(trailer)
	broken := outcome == "" && isCutOff(err)
	switch {
	// These two come first, because they have the reason UNSPECIFIED.
	case outcome == "not-executed" && code == codes.Unauthenticated && c.conn.login.isByHandshake():
		// The leader has revoked this connection's password. The next connection rereads the file.
		a.route.link.disconnect()
	case outcome == "not-executed" && code == codes.Unauthenticated && c.conn.config.User != "":
		c.needsLogin, c.staleToken = true, a.token
	case value(trailer, "quorate-reason") != "":
		return c.rejected(err)
	case outcome == "not-executed":
		redirected := code == codes.FailedPrecondition && value(trailer, "quorate-leader-id") != ""
		if !redirected && code != codes.Unavailable && code != codes.ResourceExhausted {
			return c.rejected(err)
		}
	case broken && !sent:
	case (broken || outcome == "unknown") && c.repeatable:
		c.unsettled++
		if c.resendUntil.IsZero() {
			c.resendUntil = a.began.Add(c.conn.resendFor)
		}
	default:
		if outcome == "" && !broken && code != codes.DeadlineExceeded {
			return c.rejected(err)
		}
		return c.interrupted(a, err, trailer)
	}
	c.backOff(a.route, err)
	return nil
}

// isCutOff recognizes a broken connection, and the ways in which a proxy ends a call whose replica has failed.
func isCutOff(err error) bool {
	result := status.Convert(err)
	if result.Code() == codes.Internal {
		// gRPC has no other sign that separates these from a message that cannot be decoded.
		return slices.ContainsFunc([]string{"RST_STREAM", "without sending trailers", "unexpected EOF"}, func(sign string) bool {
			return strings.Contains(result.Message(), sign)
		})
	}
	return result.Code() == codes.Unavailable || result.Code() == codes.Canceled
}

func (c *call) followRedirect(trailer metadata.MD) {
	if address := value(trailer, "quorate-leader-address"); address != "" {
		node, _ := strconv.ParseUint(value(trailer, "quorate-leader-id"), 10, 64)
		term, _ := strconv.ParseUint(value(trailer, "quorate-leader-term"), 10, 64)
		c.conn.topology.redirect(&wire.LeaderHint{NodeId: node, Address: address, Term: term})
	}
}

// backOff does not delay an attempt on another route.
func (c *call) backOff(failed *route, err error) {
	if failed.isDetour {
		// A replica that cannot forward fails calls at once, so none becomes overdue.
		notify(failed.overdue)
	}
	c.lastError, c.delay = err, min(max(2*c.delay, retryMin), cmp.Or(c.delayMax, retryMax))
	sleep(c.ctx, jitter(c.delay), failed.ctx.Done())
}

// interrupted explains a cancellation that the caller did not ask for.
func (c *call) interrupted(a *attempt, err error, trailer metadata.MD) error {
	switch {
	case status.Code(err) != codes.Canceled || len(trailer) > 0 || c.ctx.Err() != nil || a.route.ctx.Err() == nil:
		return err
	case c.conn.topology.ctx.Err() != nil:
		return errClosed
	}
	return status.Error(codes.Unavailable, "the outcome is unknown: the leader changed, or its connection broke")
}

// rejected keeps the rejection of one attempt from hiding that an earlier one may have been executed.
func (c *call) rejected(err error) error {
	if c.resendUntil.IsZero() {
		return err
	}
	return status.Errorf(codes.Unavailable, "the outcome is unknown, and the resent call was rejected: %v", err)
}

func (c *call) giveUp() error {
	if c.conn.topology.ctx.Err() != nil {
		return errClosed
	}
	if err := c.conn.topology.denial(); err != nil {
		return c.rejected(err)
	}
	code, message := codes.Unavailable, "no leader took the call"
	if c.ctx.Err() != nil {
		code = status.FromContextError(c.ctx.Err()).Code()
	}
	if !c.resendUntil.IsZero() {
		message = "the outcome is unknown"
	}
	if c.lastError != nil {
		message += ": " + status.Convert(c.lastError).Message()
	}
	return status.Errorf(code, "%s (%s)", message, c.conn.topology.describe())
}

func value(md metadata.MD, key string) string {
	if values := md[key]; len(values) > 0 {
		return values[0]
	}
	return ""
}
