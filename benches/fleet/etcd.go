package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const watchedKey = "watched"

type etcdStore struct{}

// Otherwise etcd logs a warning for each slow request.
func (etcdStore) server() []string { return []string{*serverBinary, "--log-level", "error"} }

// runMember holds a lease with its keys, a goroutine for each key, and one watch.
func (etcdStore) runMember(endpoints []string, number int, m *member) error {
	client, err := etcd.New(etcd.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(m.dial)}})
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds())))
	if err != nil {
		return err
	}
	context.AfterFunc(session.Ctx(), func() { m.lost.Add(1) })
	puts := make([]etcd.Op, *itemsEach)
	for i := range puts {
		puts[i] = etcd.OpPut(fmt.Sprint("item-", number*len(puts)+i), string(make([]byte, payloadBytes)), etcd.WithLease(session.Lease()))
	}
	if _, err := client.Txn(context.Background()).Then(puts...).Commit(); err != nil {
		return err
	}
	for range puts {
		go m.runItem(session.Ctx())
	}
	responses := client.Watch(context.Background(), watchedKey)
	m.markBack()
	for response := range responses {
		if len(response.Events) > 0 {
			m.markBack()
		}
	}
	return errors.New("the watch has ended")
}

type etcdWriter struct{ *etcd.Client }

func (etcdStore) newWriter(endpoints []string) (writer, error) {
	client, err := etcd.New(etcd.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	return etcdWriter{client}, err
}

func (w etcdWriter) write(ctx context.Context) error {
	_, err := w.Put(ctx, "key", time.Now().String())
	return err
}

func (etcdWriter) addItems(context.Context, int) error { return nil }

func (w etcdWriter) notifyFleet(ctx context.Context) error {
	_, err := w.Put(ctx, watchedKey, "")
	return err
}
