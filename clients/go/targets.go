package quorate

import (
	"context"

	"quorate/clients/go/internal/wire"
)

// Target says where an item must run. With the zero value, the cluster chooses the worker. Targets can be compared with ==.
type Target struct {
	kind targetKind
	text string
}

type targetKind int

const (
	targetAny targetKind = iota
	targetWorker
	targetWait
)

// TargetWorker lets an item start only on the worker of this name, which need not be present yet.
func TargetWorker(name string) Target {
	return Target{targetWorker, name}
}

// TargetWait stops an item. The reason must not be empty, and the cluster keeps its first 255 bytes.
func TargetWait(reason string) Target {
	return Target{targetWait, reason}
}

// Worker returns the name that was given to [TargetWorker], and "" for any other target.
func (t Target) Worker() string {
	return t.toWire().GetWorker()
}

func (t Target) toWire() *wire.ItemTarget {
	switch t.kind {
	case targetWorker:
		return &wire.ItemTarget{Worker: &t.text}
	case targetWait:
		return &wire.ItemTarget{Wait: &t.text}
	}
	return &wire.ItemTarget{}
}

func targetOf(target *wire.ItemTarget) Target {
	switch {
	case target.GetWorker() != "":
		return TargetWorker(target.GetWorker())
	case target.GetWait() != "":
		return TargetWait(target.GetWait())
	}
	return Target{}
}

// SetTarget sets where an item must run, and returns whether the item exists. Later puts keep the target. The call does not
// wait for the item to move. It needs feature level 16.
func (p *Pool) SetTarget(ctx context.Context, key string, target Target) (found bool, err error) {
	response := &wire.SetPoolItemTargetResponse{}
	err = p.conn.write(ctx, itemsService+"SetPoolItemTarget", response, func(id *wire.RequestId) any {
		return &wire.SetPoolItemTargetRequest{Pool: p.name, Key: key, Target: target.toWire(), Request: id}
	})
	return response.Found, err
}

// PutAt is [Pool.Put] and [Pool.SetTarget] in one step, so that a new item starts nowhere else.
func (p *Pool) PutAt(ctx context.Context, key string, payload []byte, weight uint64, target Target) error {
	if payload == nil {
		// A patch without a payload would keep the old one.
		payload = []byte{}
	}
	return p.conn.write(ctx, itemsService+"PatchPoolItem", &wire.Empty{}, func(id *wire.RequestId) any {
		return &wire.PatchPoolItemRequest{
			Pool: p.name, Key: key, Payload: payload, Weight: &weight, Target: target.toWire(), Request: id,
		}
	})
}
