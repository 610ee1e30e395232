package client_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"

	"exequatur.example/sdk/client"
)

// globalToken is what a person's login at the identity provider has returned.
var globalToken = "e30." + base64.RawURLEncoding.EncodeToString([]byte(`{"iss":"https://login.example"}`)) + ".c2ln"

// startRegion imitates a region with a service. It returns the federation's file, and the service's address.
func startRegion() (federation []byte, service string, stop func()) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("scope") == "orders:delete" {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(w, `{"error": "insufficient_user_authentication", "acr_values": "mfa"}`)
			return
		}
		fmt.Fprintf(w, `{"access_token": "regional", "expires_in": 300, "scope": %q}`, r.FormValue("scope"))
	})
	mux.HandleFunc("GET /orders/7", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "order 7 for", r.Header.Get("Authorization"))
	})
	server := httptest.NewServer(mux)
	federation = fmt.Appendf(nil, `{
		"regions": {"eu-central": {"issuer": %q}},
		"home_regions": {"https://login.example": {"fixed": "eu-central"}}
	}`, server.URL)
	return federation, server.URL, server.Close
}

func Example() {
	federation, service, stop := startRegion() // An application reads the file of `exequatur config export`.
	defer stop()

	// Once for the process:
	regions, err := client.New(client.Config{
		Federation:  federation,
		Credentials: map[string]client.Credentials{"eu-central": {ID: "shop", Secret: "a secret"}},
	})
	if err != nil {
		log.Fatal(err)
	}

	// For each request of a person:
	source := regions.TokenSource(context.Background(), "https://api.eu.example/orders", globalToken)
	response, err := source.HTTPClient().Get(service + "/orders/7")
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	if _, err := io.Copy(os.Stdout, response.Body); err != nil {
		log.Fatal(err)
	}
	// Output: order 7 for Bearer regional
}

func ExampleClient_ClientCredentials() {
	federation, _, stop := startRegion()
	defer stop()
	regions, err := client.New(client.Config{
		Federation:  federation,
		Credentials: map[string]client.Credentials{"eu-central": {ID: "reports", Secret: "a secret"}},
	})
	if err != nil {
		log.Fatal(err)
	}

	source := regions.ClientCredentials(context.Background(), "eu-central", "https://api.eu.example/orders",
		client.WithScopes("orders:read"))
	token, err := source.Token()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token.Type(), token.Extra("scope"))
	// Output: Bearer orders:read
}

func ExampleError() {
	federation, _, stop := startRegion()
	defer stop()
	regions, err := client.New(client.Config{
		Federation:  federation,
		Credentials: map[string]client.Credentials{"eu-central": {ID: "shop", Secret: "a secret"}},
	})
	if err != nil {
		log.Fatal(err)
	}

	source := regions.TokenSource(context.Background(), "https://api.eu.example/orders", globalToken,
		client.WithScopes("orders:delete"))
	_, err = source.Token()
	var refusal *client.Error
	switch {
	case errors.Is(err, client.ErrLoginNeeded) && errors.As(err, &refusal):
		fmt.Println("log in again with acr_values", refusal.ACRValues)
	case errors.Is(err, client.ErrUnavailable):
		fmt.Println("try again later")
	case err != nil:
		log.Fatal(err)
	}
	// Output: log in again with acr_values mfa
}

// An application that is registered in two regions, so that people of one can use a service of the other.
func ExampleNew() {
	ctx := context.Background()
	euSecret := os.Getenv("EU_CLIENT_SECRET")
	usSecret := os.Getenv("US_CLIENT_SECRET")
	federation, err := os.ReadFile("federation.json")
	if err != nil {
		log.Fatal(err)
	}
	regions, err := client.New(client.Config{
		Federation: federation, // the content of the file
		Credentials: map[string]client.Credentials{ // in each region where the client is registered
			"eu-central": {ID: "support-gateway-us", Secret: euSecret},
			"us-east":    {ID: "support-gateway", Secret: usSecret},
		},
		// Other services belong to the person's home region.
		Services: map[string]string{"https://api.us.example/catalogue": "us-east"},
	})
	if err != nil {
		log.Fatal(err)
	}

	source := regions.TokenSource(ctx, "https://api.us.example/catalogue", globalToken)
	response, err := source.HTTPClient().Get("https://api.us.example/catalogue/7")
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	fmt.Println(response.Status)
}
