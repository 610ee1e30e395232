module bench/verifiers

go 1.27.0

require (
	exequatur.example/sdk v0.0.0
	github.com/coreos/go-oidc/v3 v3.22.0
	github.com/go-jose/go-jose/v4 v4.1.9
)

require golang.org/x/oauth2 v0.38.0 // indirect

replace exequatur.example/sdk => ../../../../node/sdk/go
