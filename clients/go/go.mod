module quorate/clients/go

go 1.23.0

// The oldest versions that work. Before 1.72, gRPC tries the addresses of a name one at a time.
require (
	golang.org/x/text v0.22.0
	google.golang.org/grpc v1.72.0
	google.golang.org/protobuf v1.36.5
)

require (
	golang.org/x/net v0.35.0 // indirect
	golang.org/x/sys v0.30.0 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20250218202821-56aae31c358a // indirect
)
