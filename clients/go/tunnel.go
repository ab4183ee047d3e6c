package quorate

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"

	"google.golang.org/grpc/credentials"
)

// The relay's response comes before TLS, so anything on the path can send it.
const tunnelResponseBytesMax = 1024

// tunnelCredentials ask the replica that gRPC has dialed for a tunnel to its leader, as path.proto describes. The real
// handshake follows, so TLS verifies the leader. A dialer could do the same, but would replace the user's own.
type tunnelCredentials struct {
	credentials.TransportCredentials
	leader uint64
}

func (c tunnelCredentials) Clone() credentials.TransportCredentials {
	return tunnelCredentials{c.TransportCredentials.Clone(), c.leader}
}

func (c tunnelCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	target := fmt.Sprintf("node-%d.quorate.invalid:443", c.leader)
	if _, err := fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\nHost: %[1]s\r\n\r\n", target); err != nil {
		return nil, nil, err
	}
	// The buffer takes nothing of the leader's, which waits for the client's first bytes.
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, tunnelResponseBytesMax)), nil)
	if err != nil {
		return nil, nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, nil, fmt.Errorf("the relay responded with %q", response.Status)
	}
	return c.TransportCredentials.ClientHandshake(ctx, authority, conn)
}
