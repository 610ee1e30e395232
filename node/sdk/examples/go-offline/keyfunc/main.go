// Command keyfunc is a service that verifies tokens offline with golang-jwt and keyfunc.
package main

import (
	"context"
	"flag"
	"log"

	"example/go-offline/service"
	"github.com/MicahParks/keyfunc/v3"
	"github.com/golang-jwt/jwt/v5"
)

func main() {
	var override keyfunc.Override
	flag.DurationVar(&override.RefreshInterval, "refresh-interval", 0,
		"the time between fetches of keys; keyfunc's default is 1h")
	settings := service.ParseFlags()

	// Name only one URL. keyfunc pools the keys of several, so each issuer could sign as the others.
	keys, err := keyfunc.NewDefaultOverrideCtx(context.Background(), []string{settings.Issuer + "/jwks"}, override)
	if err != nil {
		log.Fatal(err)
	}
	// Without these options, golang-jwt accepts any issuer, any audience, and a token that never expires.
	parser := jwt.NewParser(
		jwt.WithIssuer(settings.Issuer), jwt.WithAudience(settings.Audience), jwt.WithExpirationRequired())
	log.Fatal(settings.Serve(func(ctx context.Context, token string) error {
		_, err := parser.Parse(token, keys.KeyfuncCtx(ctx))
		return err
	}))
}
