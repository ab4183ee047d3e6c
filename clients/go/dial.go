package quorate

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"quorate/clients/go/internal/wire"
)

const (
	// An attempt gets as long as gRPC gives it. Others start meanwhile, because TCP resends ever more rarely, and a name
	// may have a new address.
	attemptInterval, attemptsMax = 5 * time.Second, 4
	// After this, the name is dialed without the list of its addresses.
	lookupTimeout = time.Second
)

const watchTopologyMethod = "/quorate.v1.Cluster/WatchTopology"

var errNoResponse = errors.New("no response")

// A dialer opens connections to one address, up to the replica's first response.
type dialer struct {
	address string
	// A proxy in the environment may be meant only for the web, so attempts alternate until one succeeds.
	direct  bool
	options []grpc.DialOption
	lookup  func(ctx context.Context, host string) ([]string, error)
	// While this is true, no further attempt starts. A fleet's attempts would slow down a replica that is catching up.
	mayWait func() bool
}

type connection struct {
	*grpc.ClientConn
	reports     grpc.ClientStream
	firstReport *wire.Topology
	address     string
	direct      bool
	// The replica's id for the connection.
	id uint64
	// Whether this is the replica's address for operators.
	isOperatorPort bool
	// Ends the reports. Their reader then ends the route, and closes the connection.
	disconnect context.CancelFunc
	err        error
	// The last message of any call.
	heardAt instant
	// The context of the last hurried topology stream, or nil. The topology's lock guards it.
	hurriedStream context.Context
}

func (c *connection) close() {
	c.disconnect()
	c.Close()
}

func (c *connection) readReport(report *wire.Topology) error {
	if err := c.reports.RecvMsg(report); err != nil {
		return err
	}
	c.heardAt.setNow()
	return nil
}

func (c *connection) probe(ctx context.Context, request *wire.ProbePathRequest) bool {
	return c.Invoke(ctx, "/quorate.v1.Paths/Probe", request, &wire.Empty{}) == nil
}

// toNode makes a call reach this replica, wherever a load balancer sends it.
func toNode(ctx context.Context, node uint64) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "quorate-forward", strconv.FormatUint(node, 10))
}

// connect returns the result of the first attempt that ends.
func (d *dialer) connect(ctx context.Context) (winner *connection, _ error) {
	ended := make(chan *connection, attemptsMax)
	for round := range attemptsMax {
		if round == 0 || !d.mayWait() {
			attempt, err := d.startAttempt(ctx, ended)
			if err != nil {
				return nil, err
			}
			defer func() {
				if attempt != winner {
					attempt.close()
				}
			}()
		}
		select {
		case first := <-ended:
			if first.err != nil {
				return nil, first.err
			}
			d.direct = first.direct
			return first, nil
		case <-time.After(attemptInterval):
		}
	}
	return nil, errNoResponse
}

func (d *dialer) startAttempt(ctx context.Context, ended chan<- *connection) (*connection, error) {
	conn, err := d.newClient(ctx)
	if err != nil {
		return nil, err
	}
	ctx, disconnect := context.WithCancel(ctx)
	attempt := &connection{ClientConn: conn, firstReport: &wire.Topology{}, address: d.address, direct: d.direct, disconnect: disconnect}
	d.direct = !d.direct
	go func() {
		attempt.err = attempt.openWatch(ctx)
		ended <- attempt
	}()
	return attempt, nil
}

// newClient gives gRPC all addresses of the name. It starts on the next whenever one fails or takes 250 ms.
func (d *dialer) newClient(ctx context.Context) (*grpc.ClientConn, error) {
	// The name comes first, because a proxy or the user's own dialer may resolve it differently.
	addresses := []resolver.Address{{Addr: d.address}}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	host, port, _ := net.SplitHostPort(d.address)
	if ips, _ := d.lookup(ctx, host); len(ips) > 1 {
		for _, ip := range ips {
			addresses = append(addresses, resolver.Address{Addr: net.JoinHostPort(ip, port)})
		}
	}
	fixed := manual.NewBuilderWithScheme("passthrough")
	fixed.InitialState(resolver.State{Addresses: addresses})
	options := append(slices.Clip(d.options), grpc.WithResolvers(fixed))
	if d.direct {
		options = append(options, grpc.WithNoProxy())
	}
	return grpc.NewClient("passthrough:///"+d.address, options...)
}

func (c *connection) openWatch(ctx context.Context) (err error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "quorate-process", processID, "quorate-dialled-bin", c.address)
	c.reports, err = c.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, watchTopologyMethod)
	if err != nil {
		return err
	}
	if err := c.reports.SendMsg(&wire.WatchTopologyRequest{AllowsRest: true}); err != nil {
		return err
	}
	if err := c.readReport(c.firstReport); err != nil {
		return err
	}
	headers, err := c.reports.Header()
	c.id, _ = strconv.ParseUint(value(headers, "quorate-connection-id"), 10, 64)
	c.isOperatorPort = value(headers, "quorate-operator-port") != ""
	return err
}
