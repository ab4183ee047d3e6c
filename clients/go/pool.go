package quorate

import (
	"context"
	"fmt"
	"strings"

	"quorate/clients/go/internal/wire"
)

const (
	poolsService = "/quorate.v1.Pools/"
	itemsService = "/quorate.v1.PoolItems/"

	batchItemsMax = 256
	batchBytesMax = 1 << 20
)

// Pool is a named set of work items. It is safe for concurrent use. A put or delete is applied at most once, also across
// a failover. Errors carry a gRPC status.
type Pool struct {
	conn *Conn
	name string
}

// Pool returns the pool of this name, which exists once it has an item, a worker or a policy.
func (c *Conn) Pool(name string) *Pool {
	return &Pool{c, name}
}

// ItemState is the state of an item in its pool. Later releases may add states.
type ItemState int32

// The states of pool.proto.
const (
	ItemWaiting  = ItemState(wire.PoolItem_STATE_WAITING)
	ItemLoading  = ItemState(wire.PoolItem_STATE_LOADING)
	ItemReady    = ItemState(wire.PoolItem_STATE_READY)
	ItemStopping = ItemState(wire.PoolItem_STATE_STOPPING)
	ItemSetAside = ItemState(wire.PoolItem_STATE_SET_ASIDE)
)

func (s ItemState) String() string {
	return strings.TrimPrefix(wire.PoolItem_State(s).String(), "STATE_")
}

// ItemSpec is what a put stores.
type ItemSpec struct {
	Key     string
	Payload []byte
	// Weight is the load that the item puts on its worker. Zero means 1.
	Weight uint64
}

// PoolItem is an item as the cluster lists it.
type PoolItem struct {
	ItemSpec
	State ItemState
	// Owner, Address and Token are zero without a live owner.
	Owner, Address string
	Token          uint64
	// Failures counts the recent failures, and Error describes the last.
	Failures uint32
	Error    string
	// Deleted is set for a deleted item that still stops, which only [Pool.ListWithDeleted] returns.
	Deleted bool
	// Value is what the leader's program has last set on the item.
	Value []byte
	// Target is where the item must run. WaitsFor says why it is not there, if the target itself is the cause.
	Target   Target
	WaitsFor string
}

// Put creates or replaces an item. A new payload restarts the item with a new token; a new weight does not.
func (p *Pool) Put(ctx context.Context, key string, payload []byte, weight uint64) error {
	return p.conn.write(ctx, poolsService+"PutPoolItem", &wire.Empty{}, func(id *wire.RequestId) any {
		return &wire.PutPoolItemRequest{Pool: p.name, Key: key, Payload: payload, Weight: weight, Request: id}
	})
}

// PutAll puts the items. Of two with one key, the later counts. It needs feature level 13.
//
// Up to 256 items with 1 MiB of keys and payloads are put together or not at all. More take several such batches, so some
// may have been put after an error. It is safe to call it again.
func (p *Pool) PutAll(ctx context.Context, items []ItemSpec) error {
	for _, batch := range batches(items) {
		err := p.conn.write(ctx, itemsService+"PutPoolItems", &wire.Empty{}, func(id *wire.RequestId) any {
			return &wire.PutPoolItemsRequest{Pool: p.name, Items: batch, Request: id}
		})
		if err != nil {
			return fmt.Errorf("the batch that begins with item %q: %w", batch[0].Key, err)
		}
	}
	return nil
}

func batches(items []ItemSpec) (all [][]*wire.PoolItemSpec) {
	latest := map[string]int{}
	for i, item := range items {
		latest[item.Key] = i
	}
	last, total := -1, 0
	for i, item := range items {
		if latest[item.Key] != i {
			continue
		}
		size := len(item.Key) + len(item.Payload)
		if last < 0 || len(all[last]) == batchItemsMax || total+size > batchBytesMax {
			all, last, total = append(all, nil), last+1, 0
		}
		all[last] = append(all[last], &wire.PoolItemSpec{Key: item.Key, Payload: item.Payload, Weight: item.Weight})
		total += size
	}
	return all
}

// SetWeight changes only an item's weight, and returns whether the item exists. It needs feature level 13.
func (p *Pool) SetWeight(ctx context.Context, key string, weight uint64) (found bool, err error) {
	response := &wire.SetPoolItemWeightResponse{}
	err = p.conn.write(ctx, itemsService+"SetPoolItemWeight", response, func(id *wire.RequestId) any {
		return &wire.SetPoolItemWeightRequest{Pool: p.name, Key: key, Weight: weight, Request: id}
	})
	return response.Found, err
}

// Delete deletes an item, if it exists. It does not wait for the owner to stop.
func (p *Pool) Delete(ctx context.Context, key string) error {
	return p.conn.write(ctx, poolsService+"DeletePoolItem", &wire.Empty{}, func(id *wire.RequestId) any {
		return &wire.DeletePoolItemRequest{Pool: p.name, Key: key, Request: id}
	})
}

// Get returns an item with its state and owner.
func (p *Pool) Get(ctx context.Context, key string) (item PoolItem, found bool, err error) {
	items, _, err := p.page(ctx, key, &wire.Page{Rows: 1}, false)
	if len(items) == 0 || items[0].Key != key {
		return PoolItem{}, false, err
	}
	return items[0], true, nil
}

// List returns the items whose keys start with the prefix, by key. It reads pages, so the result is no snapshot.
func (p *Pool) List(ctx context.Context, prefix string) ([]PoolItem, error) {
	return p.list(ctx, prefix, false)
}

// ListWithDeleted is like [Pool.List], and adds the deleted items whose handlers have not ended.
func (p *Pool) ListWithDeleted(ctx context.Context, prefix string) ([]PoolItem, error) {
	return p.list(ctx, prefix, true)
}

func (p *Pool) list(ctx context.Context, prefix string, withDeleted bool) (all []PoolItem, _ error) {
	for token := ""; ; {
		items, next, err := p.page(ctx, prefix, &wire.Page{Token: token}, withDeleted)
		if err != nil {
			return nil, err
		}
		if all, token = append(all, items...), next; token == "" {
			return all, nil
		}
	}
}

func (p *Pool) page(ctx context.Context, prefix string, page *wire.Page, withDeleted bool) (items []PoolItem, next string, _ error) {
	request := &wire.ListPoolItemsRequest{Pool: p.name, Prefix: prefix, Page: page, IncludeDeleted: withDeleted}
	response := &wire.ListPoolItemsResponse{}
	if err := p.conn.Invoke(ctx, poolsService+"ListPoolItems", request, response); err != nil {
		return nil, "", err
	}
	for _, item := range response.Items {
		items = append(items, PoolItem{
			ItemSpec: ItemSpec{item.Key, item.Payload, item.Weight}, State: ItemState(item.State),
			Owner: item.Owner, Address: item.Address, Token: item.Token, Failures: item.Failures, Error: item.Error,
			Deleted: item.Deleted, Value: item.Value, Target: targetOf(item.Target), WaitsFor: item.WaitsFor,
		})
	}
	return items, response.NextToken, nil
}
