package main

import (
	"context"
	"errors"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const watchedKey, leaseSeconds = "watched", 10

type etcdStore struct{}

func (etcdStore) server() []string { return []string{*binary} }

func (etcdStore) runMember(endpoints []string, _ int, m *member) error {
	client, err := etcd.New(etcd.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{m.countDials()}})
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(leaseSeconds))
	if err != nil {
		return err
	}
	go func() {
		<-session.Done()
		m.lost.Add(1)
	}()
	responses := client.Watch(context.Background(), watchedKey, etcd.WithRev(1))
	m.markBack()
	for response := range responses {
		if len(response.Events) > 0 {
			m.markBack()
		}
	}
	return errors.New("the watch has ended")
}

func (etcdStore) addItems([]string, int) (int64, error) { return 0, nil }

type etcdWriter struct{ *etcd.Client }

func (etcdStore) newWriter(endpoints []string) (writer, error) {
	client, err := etcd.New(etcd.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	return etcdWriter{client}, err
}

func (w etcdWriter) write(ctx context.Context) error {
	_, err := w.Put(ctx, "key", time.Now().String())
	return err
}

func (w etcdWriter) notifyFleet(ctx context.Context) error {
	_, err := w.Put(ctx, watchedKey, "")
	return err
}
