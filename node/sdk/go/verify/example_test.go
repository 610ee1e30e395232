package verify_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"

	"exequatur.example/sdk/verify"
	"exequatur.example/sdk/verify/verifytest"
)

// A whole service, which follows revocations.
func Example() {
	ctx := context.Background()
	verifier, err := verify.New(verify.Config{
		Issuer:   "https://eu.id.example",
		Audience: "https://api.eu.example/orders",
		// The feed is optional.
		Feed: &verify.Feed{ClientID: "orders-api", ClientSecret: os.Getenv("CLIENT_SECRET")},
	})
	if err != nil {
		log.Fatal(err)
	}
	go verifier.Run(ctx) // follows the feed

	orders := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller, _ := verify.FromContext(r.Context())
		fmt.Fprintln(w, "orders of", caller.Subject)
	})
	http.Handle("GET /orders", verifier.Require("orders:read")(orders))
	log.Fatal(http.ListenAndServe(":8080", nil))
}

func ExampleVerifier_Require() {
	region := verifytest.NewRegion(verifytest.Config{})
	verifier, err := region.Verifier(verify.Config{})
	if err != nil {
		log.Fatal(err)
	}
	handler := verifier.Require("orders:read")(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller, _ := verify.FromContext(r.Context())
		fmt.Fprint(w, "orders of ", caller.Subject)
	}))

	for _, scope := range []string{"orders:read", "profile"} {
		request := httptest.NewRequest(http.MethodGet, "/orders", nil)
		request.Header.Set("Authorization", "Bearer "+region.Issue(verifytest.Token{Scopes: []string{scope}}))
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, request)
		fmt.Println(answer.Code, answer.Body.String()+answer.Header().Get("WWW-Authenticate"))
	}
	// Output:
	// 200 orders of alice
	// 403 Bearer error="insufficient_scope", error_description="the token lacks a scope", scope="orders:read"
}

func ExampleVerifier_Verify() {
	verifier, err := verify.New(verify.Config{Issuer: "https://eu.id.example", Audience: "https://api.eu.example/orders"})
	if err != nil {
		log.Fatal(err)
	}
	request := httptest.NewRequest(http.MethodGet, "/orders", nil)
	_, err = verifier.Verify(request.Context(), request, "orders:read")
	var refusal *verify.Refusal
	if errors.As(err, &refusal) {
		// A handler answers with refusal.ServeHTTP(w, request), or writes a body of its own.
		fmt.Println(refusal.StatusCode(), refusal.Reason, refusal)
	}
	// Output: 401 missing the request has no access token
}

func ExampleAccess_Claims() {
	region := verifytest.NewRegion(verifytest.Config{})
	verifier, err := region.Verifier(verify.Config{})
	if err != nil {
		log.Fatal(err)
	}
	token := region.Issue(verifytest.Token{Claims: map[string]any{"tenant": "north"}})
	caller, err := verifier.VerifyCredentials(context.Background(), verify.Credentials{Authorization: "Bearer " + token})
	if err != nil {
		log.Fatal(err)
	}
	var claims struct {
		Tenant string `json:"tenant"`
	}
	if err := caller.Claims(&claims); err != nil {
		log.Fatal(err)
	}
	fmt.Println(claims.Tenant)
	// Output: north
}
