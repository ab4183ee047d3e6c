package main

import (
	"context"

	"google.golang.org/grpc"

	quorate "quorate/clients/go"
)

const poolName = "shards"

func runQuorateWorker(ctx context.Context, c workerConfig) error {
	service := newService(c.Load, false)
	if err := service.listen(c.Address); err != nil {
		return err
	}
	conn, err := quorate.NewConn(quorate.Config{Seeds: c.Store})
	if err != nil {
		return err
	}
	worker := quorate.Worker{Pool: poolName, Name: c.Address, Address: c.Address, TTL: ttl, AllowOverlap: c.AllowsOverlap, DrainTimeout: settleTimeout}
	return worker.RunPrepared(ctx, conn, func(ctx context.Context, shard quorate.ItemCopy) error {
		return service.run(ctx, shard.Key, func() (func(), error) {
			item, err := shard.Ownership(ctx)
			return item.Ready, err
		})
	})
}

type quorateRouter struct{ routes *quorate.Routes }

// newQuorateRouter creates the pool's items.
func newQuorateRouter(ctx context.Context, s setup, store []string, dialer grpc.DialOption) (router, error) {
	conn, err := quorate.NewConn(quorate.Config{Seeds: store, DialOptions: []grpc.DialOption{dialer}})
	if err != nil {
		return nil, err
	}
	pool, items := conn.Pool(poolName), []quorate.ItemSpec{}
	for _, shard := range shardKeys {
		items = append(items, quorate.ItemSpec{Key: shard})
	}
	if err := pool.SetPolicy(ctx, quorate.Standbys(uint64(s.Copies))); err != nil {
		return nil, err
	}
	if err := pool.PutAll(ctx, items); err != nil {
		return nil, err
	}
	routes, err := pool.Routes(ctx)
	return quorateRouter{routes}, err
}

func (r quorateRouter) owner(shard string) string {
	owner, _ := r.routes.Get(shard)
	return owner.Address
}

func (r quorateRouter) call(ctx context.Context, shard string, attempt func(context.Context, string) error) error {
	return r.routes.CallIdempotent(ctx, shard, func(ctx context.Context, owner quorate.Owner) (bool, error) {
		return true, attempt(ctx, owner.Address)
	})
}
