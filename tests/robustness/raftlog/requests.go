package raftlog

import "go.etcd.io/etcd/tests/v3/robustness/model"

// The fields of Entry. These numbers, and those below, are from proto/quorate/format/v1/command.proto.
const (
	requestID      = 3
	registerClient = 26
	kvTxn          = 29
	compactKv      = 30
	grantKvLease   = 31
	revokeKvLease  = 32
)

// Requests returns the etcd writes in the logs of these data directories, in the order of their execution.
func Requests(directories []string) (requests []model.EtcdRequest, err error) {
	entries, err := committedEntries(directories)
	if err != nil {
		return nil, err
	}
	registered := clients{}
	for _, e := range entries {
		if e.kind != commandEntry {
			continue
		}
		// The first byte is the envelope's version.
		command := parse([]byte(e.payload[1:]))
		if command.has(requestID) && !registered.admit(command.child(requestID)) {
			continue
		}
		switch {
		case command.has(registerClient):
			registered.add(command.child(registerClient).text(1))
		case command.has(kvTxn):
			requests = append(requests, model.EtcdRequest{Type: model.Txn, Txn: transaction(command.child(kvTxn))})
		case command.has(compactKv):
			compact := model.CompactRequest{Revision: command.child(compactKv).integer(1)}
			requests = append(requests, model.EtcdRequest{Type: model.Compact, Compact: &compact})
		case command.has(grantKvLease):
			grant := model.LeaseGrantRequest{LeaseID: command.child(grantKvLease).integer(1)}
			requests = append(requests, model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &grant})
		case command.has(revokeKvLease):
			revoke := model.LeaseRevokeRequest{LeaseID: command.child(revokeKvLease).integer(1)}
			requests = append(requests, model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &revoke})
		}
	}
	return requests, nil
}

// clients repeats the state machine's rule for request ids, because the log also holds the resent copies of a write.
// If a replica applied such a copy, its revisions would differ from those of the returned requests.
type clients map[string]*client

type client struct {
	floor    int64
	executed map[int64]bool
}

func (all clients) add(id string) {
	if all[id] == nil {
		all[id] = &client{executed: map[int64]bool{}}
	}
}

func (all clients) admit(request message) bool {
	c, sequence, floor := all[request.text(1)], request.integer(2), request.integer(3)
	if c == nil || sequence < c.floor {
		return false
	}
	isFirst := !c.executed[sequence]
	c.executed[sequence], c.floor = true, max(c.floor, floor)
	return isFirst
}

func transaction(txn message) *model.TxnRequest {
	request := &model.TxnRequest{OperationsOnSuccess: operations(txn.children(2)), OperationsOnFailure: operations(txn.children(3))}
	for _, compare := range txn.children(1) {
		condition := model.EtcdCondition{Key: compare.text(1), ExpectedVersion: compare.integer(4), ExpectedRevision: compare.integer(6)}
		request.Conditions = append(request.Conditions, condition)
	}
	return request
}

func operations(ops []message) (all []model.EtcdOperation) {
	for _, op := range ops {
		switch read, put, deletion := op.child(1), op.child(2), op.child(3); {
		case op.has(1):
			all = append(all, model.EtcdOperation{Type: model.RangeOperation, Range: model.RangeOptions{Start: read.text(1), End: read.text(2)}})
		case op.has(2):
			options := model.PutOptions{Key: put.text(1), Value: model.ToValueOrHash(put.text(2)), LeaseID: put.integer(3)}
			all = append(all, model.EtcdOperation{Type: model.PutOperation, Put: options})
		case op.has(3):
			all = append(all, model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: deletion.text(1)}})
		default:
			panic("etcd's model has no nested transactions")
		}
	}
	return all
}
