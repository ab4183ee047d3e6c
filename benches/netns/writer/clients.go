package main

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	quorate "quorate/clients/go"
)

type putFunc func(ctx context.Context, key string, value []byte) error

var clients = map[string]func(endpoints []string) (putFunc, error){"native": connectNative, "etcd": connectEtcd}

func connectNative(seeds []string) (putFunc, error) {
	conn, err := quorate.NewConn(quorate.Config{Seeds: seeds})
	if err != nil {
		return nil, err
	}
	pool := conn.Pool("writes")
	return func(ctx context.Context, key string, value []byte) error { return pool.Put(ctx, key, value, 1) }, nil
}

func connectEtcd(endpoints []string) (putFunc, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints,
		// Without keepalives, the client keeps sending to a member that it cannot reach. gRPC allows no shorter interval, but
		// it also closes a connection whose data is unacknowledged for the timeout.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 2 * time.Second,
		Logger:               zap.NewNop(),
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, key string, value []byte) error {
		_, err := client.Put(ctx, key, string(value))
		return err
	}, nil
}
