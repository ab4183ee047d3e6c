package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	quorate "quorate/clients/go"
)

func prepare(ctx context.Context, item quorate.ItemCopy) error {
	fmt.Printf("prepare %s 0 %s\n", item.Key, item.Payload)
	defer fmt.Printf("discard %s 0\n", item.Key)
	for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		if _, err := os.Stat(os.Getenv("LOADS_WHILE")); err != nil {
			break
		}
		item.Loading()
	}
	switch string(item.Payload) {
	case "fail-early":
		return errors.New("cannot prepare " + item.Key)
	case "return-early":
		return nil
	}
	fmt.Printf("prepared %s 0\n", item.Key)
	owned, err := item.Ownership(ctx)
	if err != nil {
		return err
	}
	return handle(ctx, owned)
}
