package quorate

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"
)

func TestOneWorkingAddressOfANameIsEnough(t *testing.T) {
	for _, working := range []string{"seed.test:1", "127.0.0.3:1"} {
		f := newFake(t, Config{})
		dial := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if address == working {
				return net.Dial("tcp", f.members[1].ClientAddress)
			}
			<-ctx.Done()
			return nil, ctx.Err()
		})
		d := f.conn.topology.dialer("seed.test:1")
		d.direct = true
		d.options = append(d.options, dial)
		d.lookup = func(context.Context, string) ([]string, error) { return []string{"127.0.0.2", "127.0.0.3"}, nil }
		conn, err := d.connect(f.ctx)
		equal(t, err, nil)
		equal(t, conn.firstReport.NodeId, 2)
		conn.Close()
	}
}
