// Command go-oidc is a service that verifies tokens offline with go-oidc.
package main

import (
	"context"
	"log"

	"example/go-offline/service"
	"github.com/coreos/go-oidc/v3/oidc"
)

func main() {
	settings := service.ParseFlags()
	provider, err := oidc.NewProvider(context.Background(), settings.Issuer)
	if err != nil {
		log.Fatalf("cannot read the region's metadata: %v", err)
	}
	// ClientID is the audience. Never set SkipClientIDCheck: the tokens of all other services would pass.
	verifier := provider.Verifier(&oidc.Config{ClientID: settings.Audience})
	log.Fatal(settings.Serve(func(ctx context.Context, token string) error {
		_, err := verifier.Verify(ctx, token)
		return err
	}))
}
