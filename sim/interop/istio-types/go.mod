module istio-types

go 1.27.0

require (
	google.golang.org/protobuf v1.36.12
	istio.io/api v1.32.2
)

require (
	github.com/golang/protobuf v1.5.4 // indirect
	google.golang.org/genproto/googleapis/api v0.0.0-20251213004720-97cd9d5aeac2 // indirect
)
