package quorate

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc"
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

var errNoResponse = errors.New("no response")

// A dialer opens connections to one address, up to the replica's first response.
type dialer struct {
	address string
	options []grpc.DialOption
	lookup  func(ctx context.Context, host string) ([]string, error)
	// A proxy in the environment may be meant only for the web, so attempts alternate until one succeeds.
	direct bool
}

type connection struct {
	*grpc.ClientConn
	reports     grpc.ClientStream
	firstReport *wire.Topology
	direct      bool
	err         error
}

// connect returns the result of the first attempt that ends.
func (d *dialer) connect(ctx context.Context) (winner *connection, _ error) {
	ended := make(chan *connection, attemptsMax)
	for range attemptsMax {
		conn, err := d.newClient(ctx)
		if err != nil {
			return nil, err
		}
		attempt := &connection{ClientConn: conn, firstReport: &wire.Topology{}, direct: d.direct}
		d.direct = !d.direct
		defer func() {
			if attempt != winner {
				attempt.Close()
			}
		}()
		go func() {
			attempt.err = attempt.openWatch(ctx)
			ended <- attempt
		}()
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
	c.reports, err = c.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/quorate.v1.Cluster/WatchTopology")
	if err != nil {
		return err
	}
	if err := c.reports.SendMsg(&wire.WatchTopologyRequest{Hurried: true}); err != nil {
		return err
	}
	return c.reports.RecvMsg(c.firstReport)
}
