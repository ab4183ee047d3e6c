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
	var given []quorate.ItemSpec
	check(json.NewDecoder(os.Stdin).Decode(&given))
	ctx, output := context.Background(), json.NewEncoder(os.Stdout)
	switch method {
	case "put":
		check(pool.Put(ctx, given[0].Key, given[0].Payload, given[0].Weight))
	case "put_all":
		check(pool.PutAll(ctx, given))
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
			check(output.Encode(item))
		}
	case "list", "list_with_deleted":
		list := pool.List
		if method == "list_with_deleted" {
			list = pool.ListWithDeleted
		}
		items, err := list(ctx, given[0].Key)
		check(err)
		for _, item := range items {
			check(output.Encode(item))
		}
	}
}
