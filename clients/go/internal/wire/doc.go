// Package wire holds the few fields of Quorate's and etcd's messages that the client uses.
//
// The messages have a proto package and file names of their own, because a Go program panics if it links two copies of
// one name, and a user may link the whole of quorate.v1 or etcd's client. A oneof is written as plain fields, which have
// the same encoding. tests/workers compares these files with the originals.
package wire

//go:generate protoc -Iquorate/goclient=. --go_out=. --go_opt=module=quorate/clients/go/internal/wire quorate/goclient/cluster.proto quorate/goclient/requests.proto quorate/goclient/responses.proto quorate/goclient/writes.proto quorate/goclient/listing.proto quorate/goclient/policy.proto quorate/goclient/routes.proto quorate/goclient/path.proto
