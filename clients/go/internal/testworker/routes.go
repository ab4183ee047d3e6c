package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	quorate "quorate/clients/go"
)

// route prints the owner of each key on the standard input, as tests/workers/router.py does.
func route(pool *quorate.Pool) {
	routes, err := pool.Routes(context.Background())
	check(err)
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		if strings.HasSuffix(keys.Text(), "/") {
			fmt.Println(strings.Join(tryReplicas(routes, keys.Text()), " "))
			continue
		}
		owner, err := routes.Owner(context.Background(), keys.Text())
		if errors.Is(err, quorate.ErrNoSuchItem) {
			fmt.Println("missing")
			continue
		}
		check(err)
		fmt.Println(owner.Name, owner.Token)
	}
}

// tryReplicas lets each owner under the prefix refuse one call, and returns their keys.
func tryReplicas(routes *quorate.Routes, prefix string) (tried []string) {
	owners, err := routes.NextOwners(context.Background(), prefix, nil)
	check(err)
	attempt := func(_ context.Context, owner quorate.Owner) error {
		if tried = append(tried, owner.Key); len(tried) < len(owners) {
			return quorate.ErrNotExecuted
		}
		return nil
	}
	check(routes.CallAny(context.Background(), prefix, attempt))
	tried = nil
	check(routes.CallAnyIdempotent(context.Background(), prefix, func(ctx context.Context, owner quorate.Owner) (bool, error) {
		return false, attempt(ctx, owner)
	}))
	slices.Sort(tried)
	return tried
}
