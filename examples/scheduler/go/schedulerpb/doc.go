// Package schedulerpb is generated from scheduler.proto.
package schedulerpb

//go:generate protoc -I../.. --go_out=. --go-grpc_out=. --go_opt=Mscheduler.proto=./;schedulerpb --go-grpc_opt=Mscheduler.proto=./;schedulerpb scheduler.proto
