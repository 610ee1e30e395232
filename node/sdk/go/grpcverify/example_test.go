package grpcverify_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"golang.org/x/oauth2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/credentials/oauth"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"exequatur.example/sdk/client"
	"exequatur.example/sdk/grpcverify"
	"exequatur.example/sdk/verify"
	"exequatur.example/sdk/verify/verifytest"
)

func Example() {
	// In production, the verifier is from verify.New.
	region := verifytest.NewRegion(verifytest.Config{})
	verifier, err := region.Verifier(verify.Config{})
	if err != nil {
		log.Fatal(err)
	}
	interceptor, err := grpcverify.New(verifier, grpcverify.Rules{
		grpc_health_v1.Health_Check_FullMethodName: grpcverify.Public(),
		grpc_health_v1.Health_List_FullMethodName:  grpcverify.Require("health:list"),
	})
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer(interceptor.ServerOptions()...)
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Stop()

	connection, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()
	service := grpc_health_v1.NewHealthClient(connection)
	for _, scope := range []string{"health:list", "orders:read"} {
		token := region.Issue(verifytest.Token{Scopes: []string{scope}})
		ctx := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+token)
		_, err := service.List(ctx, &grpc_health_v1.HealthListRequest{})
		fmt.Println(scope, status.Code(err))
	}
	// Output:
	// health:list OK
	// orders:read PermissionDenied
}

// The caller's side: it gets the token first, so that it can discard one that is refused.
func Example_client() {
	var ( // The application has these.
		ctx     context.Context
		source  *client.Source
		service grpc_health_v1.HealthClient
	)
	list := func() (*grpc_health_v1.HealthListResponse, error) {
		token, err := source.Token()
		if err != nil {
			return nil, err
		}
		credentials := oauth.TokenSource{TokenSource: oauth2.StaticTokenSource(token)}
		answer, err := service.List(ctx, &grpc_health_v1.HealthListRequest{}, grpc.PerRPCCredentials(credentials))
		if status.Code(err) == codes.Unauthenticated {
			source.Discard(token) // The next call gets another one.
		}
		return answer, err
	}
	fmt.Println(list())
}
