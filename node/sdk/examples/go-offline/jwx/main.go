// Command jwx is a service that verifies tokens offline with jwx.
package main

import (
	"context"
	"flag"
	"log"
	"time"

	"example/go-offline/service"
	"github.com/lestrrat-go/httprc/v3"
	"github.com/lestrrat-go/jwx/v3/jwk"
	"github.com/lestrrat-go/jwx/v3/jwt"
)

func main() {
	interval := flag.Duration("min-interval", 0, "the shortest time between fetches of keys; jwx's default is 15m")
	settings := service.ParseFlags()
	var options []jwk.RegisterOption
	if *interval > 0 {
		options = append(options, jwk.WithMinInterval(*interval))
	}

	cache, err := jwk.NewCache(context.Background(), httprc.NewClient())
	if err != nil {
		log.Fatal(err)
	}
	// Register waits for the first keys until its context ends.
	start, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	address := settings.Issuer + "/jwks"
	err = cache.Register(start, address, options...)
	cancel()
	if err != nil {
		log.Fatalf("cannot fetch the region's keys: %v", err)
	}
	log.Fatal(settings.Serve(func(ctx context.Context, token string) error {
		keys, err := cache.Lookup(ctx, address)
		if err != nil {
			return err
		}
		// Without these options, jwx accepts any issuer, any audience, and a token that never expires.
		_, err = jwt.ParseString(token, jwt.WithKeySet(keys),
			jwt.WithIssuer(settings.Issuer), jwt.WithAudience(settings.Audience), jwt.WithRequiredClaim("exp"))
		return err
	}))
}
