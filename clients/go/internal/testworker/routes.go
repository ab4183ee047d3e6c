package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"

	quorate "quorate/clients/go"
)

// route prints the owner of each key on the standard input, as tests/workers/router.py does.
func route(pool *quorate.Pool) {
	routes, err := pool.Routes(context.Background())
	check(err)
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		owner, err := routes.Owner(context.Background(), keys.Text())
		if errors.Is(err, quorate.ErrNoSuchItem) {
			fmt.Println("missing")
			continue
		}
		check(err)
		fmt.Println(owner.Name, owner.Token)
	}
}
