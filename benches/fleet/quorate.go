package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc"

	quorate "quorate/clients/go"
	"quorate/clients/go/internal/wire"
)

const pool = "fleet"

// The replicas listen only on loopback, so this protects nothing.
const secret = "3f9a1c7e5b2d8046a9c1e7f35b2d80463f9a1c7e5b2d8046"

type quorateStore struct{}

func (quorateStore) server() []string {
	if *isOpen {
		return []string{*serverBinary, "serve"}
	}
	return []string{"env", "QUORATE_SECRET=" + secret, *serverBinary, "serve"}
}

func connect(user string, config quorate.Config) (*quorate.Conn, error) {
	if !*isOpen {
		config.User, config.Password = user, fmt.Sprintf("%x", sha256.Sum256([]byte(user+":"+secret)))
	}
	return quorate.NewConn(config)
}

func (quorateStore) runMember(endpoints []string, number int, m *member) error {
	options := []grpc.DialOption{grpc.WithContextDialer(m.dial), grpc.WithStreamInterceptor(m.watchSessions)}
	conn, err := connect("quorate-worker", quorate.Config{Seeds: endpoints, DialOptions: options})
	if err != nil {
		return err
	}
	worker := quorate.Worker{Pool: pool, Name: fmt.Sprint("worker-", number), TTL: ttl, Logger: slog.New(slog.DiscardHandler)}
	return worker.Run(context.Background(), conn, func(ctx context.Context, item quorate.Item) error {
		item.Ready()
		m.runItem(ctx)
		return nil
	})
}

func (m *member) watchSessions(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil || !strings.HasSuffix(method, "/JoinPool") {
		return stream, err
	}
	return sessionStream{stream, m}, nil
}

// A sessionStream notes each `opened`. Polling the workers would take CPU from the failover.
type sessionStream struct {
	grpc.ClientStream
	member *member
}

func (s sessionStream) RecvMsg(response any) error {
	err := s.ClientStream.RecvMsg(response)
	if opened := response.(*wire.JoinPoolResponse).Opened; err == nil && opened != nil {
		s.member.markOpened(opened.SessionId)
	}
	return err
}

type quorateWriter struct{ *quorate.Conn }

func (quorateStore) newWriter(endpoints []string) (writer, error) {
	conn, err := connect("quorate-operator", quorate.Config{Seeds: endpoints})
	return quorateWriter{conn}, err
}

func (w quorateWriter) write(ctx context.Context) error {
	return w.Pool("writer").Put(ctx, "key", []byte(time.Now().String()), 1)
}

func (w quorateWriter) addItems(ctx context.Context, batch int) error {
	items := make([]quorate.ItemSpec, *size)
	for i := range items {
		items[i] = quorate.ItemSpec{Key: fmt.Sprint("item-", batch*len(items)+i), Payload: make([]byte, payloadBytes)}
	}
	return w.Pool(pool).PutAll(ctx, items)
}

// Workers resume by themselves.
func (quorateWriter) notifyFleet(context.Context) error { return nil }
