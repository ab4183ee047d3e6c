// The Go side of features.py, which describes the protocol: `features pools|keys SEEDS`.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	quorate "quorate/clients/go"
)

type (
	pair       struct{ Key, Value string }
	operations map[string]func([]pair)
)

var (
	// The deadline and the result of the current operation.
	ctx   context.Context
	found map[string]string
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func each(do func(key, value string)) func([]pair) {
	return func(pairs []pair) {
		for _, p := range pairs {
			do(p.Key, p.Value)
		}
	}
}

func pools(seeds []string) operations {
	conn := must(quorate.NewConn(quorate.Config{Seeds: seeds}))
	pool, starts := conn.Pool("pool"), make(chan quorate.Item, 100_000)
	running, drains := map[string]quorate.Item{}, map[string]func(){}
	handler := func(ctx context.Context, item quorate.Item) error {
		item.Ready()
		starts <- item
		<-ctx.Done()
		return nil
	}
	return operations{
		"put":    each(func(key, value string) { check(pool.Put(ctx, key, []byte(value), 1)) }),
		"delete": each(func(key, _ string) { check(pool.Delete(ctx, key)) }),
		"put-all": func(pairs []pair) {
			var items []quorate.ItemSpec
			for _, p := range pairs {
				items = append(items, quorate.ItemSpec{Key: p.Key, Payload: []byte(p.Value)})
			}
			check(pool.PutAll(ctx, items))
		},
		"list": func([]pair) {
			for _, item := range must(pool.List(ctx, "")) {
				found[item.Key] = string(item.Payload)
			}
		},
		"join": each(func(name, _ string) {
			worker := quorate.Worker{Pool: "pool", Name: name, DrainTimeout: time.Hour, Logger: slog.New(slog.DiscardHandler)}
			working, drain := context.WithCancel(context.Background())
			drains[name] = drain
			go func() { check(worker.Run(working, conn, handler)) }()
		}),
		"started": each(func(_, _ string) {
			select {
			case item := <-starts:
				running[item.Key], found[item.Key] = item, string(item.Payload)
			case <-ctx.Done():
				log.Fatalf("only %d items have started", len(found))
			}
		}),
		"drain":  each(func(name, _ string) { drains[name]() }),
		"report": each(func(key, value string) { check(running[key].Report([]byte(value[:min(len(value), 256)]))) }),
		"routes": func(pairs []pair) {
			routes := must(pool.Routes(ctx))
			defer routes.Close()
			each(func(key, _ string) { found[key] = must(routes.Owner(ctx, key)).Name })(pairs)
		},
	}
}

func keys(endpoints []string) operations {
	client := must(etcd.New(etcd.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
	read := func(key string, options ...etcd.OpOption) {
		for _, kv := range must(client.Get(ctx, key, options...)).Kvs {
			found[string(kv.Key)] = string(kv.Value)
		}
	}
	return operations{
		"put":    each(func(key, value string) { must(client.Put(ctx, key, value)) }),
		"get":    each(func(key, _ string) { read(key) }),
		"delete": each(func(key, _ string) { must(client.Delete(ctx, key)) }),
		"list":   func([]pair) { read("k/", etcd.WithPrefix()) },
		"put-all": func(pairs []pair) {
			for batch := range slices.Chunk(pairs, 128) {
				var puts []etcd.Op
				each(func(key, value string) { puts = append(puts, etcd.OpPut(key, value)) })(batch)
				must(client.Txn(ctx).Then(puts...).Commit())
			}
		},
		"create": each(func(key, value string) {
			must(client.Txn(ctx).If(etcd.Compare(etcd.Version(key), "=", 0)).Then(etcd.OpPut(key, value)).Commit())
		}),
		"watch": func(pairs []pair) {
			responses := client.Watch(ctx, "k/", etcd.WithPrefix(), etcd.WithCreatedNotify())
			<-responses
			each(func(key, value string) {
				must(client.Put(ctx, key, value))
				response := <-responses
				check(errors.Join(response.Err(), ctx.Err()))
				found[string(response.Events[0].Kv.Key)] = string(response.Events[0].Kv.Value)
			})(pairs)
		},
		"lease": each(func(key, value string) {
			lease := must(client.Grant(ctx, 600)).ID
			must(client.Put(ctx, key, value, etcd.WithLease(lease)))
			must(client.KeepAliveOnce(ctx, lease))
		}),
		"revoke": func([]pair) {
			for _, lease := range must(client.Leases(ctx)).Leases {
				must(client.Revoke(ctx, lease.ID))
			}
		},
		"lock": func(pairs []pair) {
			var waiters sync.WaitGroup
			for range pairs {
				waiters.Go(func() {
					lock := concurrency.NewMutex(must(concurrency.NewSession(client, concurrency.WithTTL(600))), "lock")
					check(lock.Lock(ctx))
					count := must(strconv.Atoi(string(must(client.Get(ctx, "k/count")).Kvs[0].Value)))
					must(client.Put(ctx, "k/count", strconv.Itoa(count+1)))
					check(lock.Unlock(ctx))
				})
			}
			waiters.Wait()
		},
	}
}

func main() {
	table := map[string]func([]string) operations{"pools": pools, "keys": keys}[os.Args[1]](strings.Split(os.Args[2], ","))
	for requests := json.NewDecoder(os.Stdin); requests.More(); {
		var request struct {
			Steps []string
			Pairs []pair
		}
		check(requests.Decode(&request))
		var cancel func()
		ctx, cancel = context.WithTimeout(context.Background(), 3*time.Minute)
		found = map[string]string{}
		began := time.Now()
		for _, step := range request.Steps {
			table[step](request.Pairs)
		}
		check(json.NewEncoder(os.Stdout).Encode([]any{time.Since(began).Seconds(), found}))
		cancel()
	}
}
