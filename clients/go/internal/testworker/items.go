package main

import (
	"context"
	"encoding/json"
	"os"

	quorate "quorate/clients/go"
)

// callPool makes one call for tests/workers/test_pool_api.py, with JSON on the standard input and output.
func callPool(pool *quorate.Pool, method string) {
	if method == "routes" {
		route(pool)
		return
	}
	var given []struct {
		quorate.ItemSpec
		Worker, Wait string
	}
	check(json.NewDecoder(os.Stdin).Decode(&given))
	ctx, output := context.Background(), json.NewEncoder(os.Stdout)
	switch method {
	case "put":
		check(pool.Put(ctx, given[0].Key, given[0].Payload, given[0].Weight))
	case "put_all":
		var items []quorate.ItemSpec
		for _, item := range given {
			items = append(items, item.ItemSpec)
		}
		check(pool.PutAll(ctx, items))
	case "put_at":
		check(pool.PutAt(ctx, given[0].Key, given[0].Payload, given[0].Weight, target(given[0].Worker, given[0].Wait)))
	case "set_target":
		found, err := pool.SetTarget(ctx, given[0].Key, target(given[0].Worker, given[0].Wait))
		check(err)
		check(output.Encode(found))
	case "set_weight":
		found, err := pool.SetWeight(ctx, given[0].Key, given[0].Weight)
		check(err)
		check(output.Encode(found))
	case "delete":
		check(pool.Delete(ctx, given[0].Key))
	case "get":
		item, found, err := pool.Get(ctx, given[0].Key)
		check(err)
		if found {
			check(output.Encode(listed(item)))
		}
	case "list", "list_with_deleted":
		list := pool.List
		if method == "list_with_deleted" {
			list = pool.ListWithDeleted
		}
		items, err := list(ctx, given[0].Key)
		check(err)
		for _, item := range items {
			check(output.Encode(listed(item)))
		}
	}
}

func target(worker, wait string) quorate.Target {
	switch {
	case worker != "":
		return quorate.TargetWorker(worker)
	case wait != "":
		return quorate.TargetWait(wait)
	}
	return quorate.Target{}
}

// listed shows the target as pool.proto does.
func listed(item quorate.PoolItem) any {
	var shown map[string]string
	if item.Target == quorate.TargetWait(item.WaitsFor) {
		shown = map[string]string{"wait": item.WaitsFor}
	} else if item.Target != (quorate.Target{}) {
		shown = map[string]string{"worker": item.Target.Worker()}
	}
	return struct {
		quorate.PoolItem
		Target map[string]string
	}{item, shown}
}
