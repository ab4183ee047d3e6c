package main

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	quorate "quorate/clients/go"
)

const itemsPerWorker = 30

type quorateStore struct{}

func (quorateStore) server() []string { return []string{*binary, "serve"} }

func (quorateStore) runMember(endpoints []string, number int, m *member) error {
	options := []grpc.DialOption{m.countDials(), grpc.WithStreamInterceptor(m.watchSessions)}
	conn, err := quorate.NewConn(quorate.Config{Seeds: endpoints, DialOptions: options})
	if err != nil {
		return err
	}
	worker := quorate.Worker{Pool: "fleet", Name: fmt.Sprint("worker-", number), Logger: slog.New(slog.DiscardHandler)}
	return worker.Run(context.Background(), conn, func(ctx context.Context, item quorate.Item) error {
		item.Ready()
		m.items.Add(1)
		<-ctx.Done()
		m.items.Add(-1)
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
	message := response.(proto.Message).ProtoReflect()
	if field := message.Descriptor().Fields().ByName("opened"); err == nil && message.Has(field) {
		id := message.Get(field).Message().Get(field.Message().Fields().ByName("session_id")).Uint()
		if old := s.member.session.Swap(id); old != 0 && old != id {
			s.member.lost.Add(1)
		}
		s.member.markBack()
	}
	return err
}

func (quorateStore) addItems(endpoints []string, batch int) (int64, error) {
	conn, err := quorate.NewConn(quorate.Config{Seeds: endpoints})
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	items := make([]quorate.ItemSpec, *size)
	for i := range items {
		items[i] = quorate.ItemSpec{Key: fmt.Sprint("item-", batch*len(items)+i), Payload: make([]byte, 100)}
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return int64((batch + 1) * len(items)), conn.Pool("fleet").PutAll(ctx, items)
}

type quorateWriter struct{ *quorate.Conn }

func (quorateStore) newWriter(endpoints []string) (writer, error) {
	conn, err := quorate.NewConn(quorate.Config{Seeds: endpoints})
	return quorateWriter{conn}, err
}

func (w quorateWriter) write(ctx context.Context) error {
	return w.Pool("writer").Put(ctx, "key", []byte(time.Now().String()), 1)
}

// Workers resume by themselves.
func (quorateWriter) notifyFleet(context.Context) error { return nil }
