package quorate

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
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

func TestAHangingDialGetsFurtherAttemptsOnlyWhileNoReplicaResponds(t *testing.T) {
	for mayWait, want := range map[bool]int32{true: 1, false: attemptsMax} {
		synctest.Test(t, func(t *testing.T) {
			var attempts atomic.Int32
			hang := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			})
			d := dialer{
				address: "replica.test:1",
				options: []grpc.DialOption{hang, grpc.WithTransportCredentials(insecure.NewCredentials())},
				lookup:  func(context.Context, string) ([]string, error) { attempts.Add(1); return nil, nil },
				mayWait: func() bool { return mayWait },
			}
			_, err := d.connect(t.Context())
			equal(t, err != nil, true)
			equal(t, attempts.Load(), want)
		})
	}
}
