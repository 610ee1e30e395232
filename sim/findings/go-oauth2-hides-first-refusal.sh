#!/usr/bin/env bash
# Go's x/oauth2 reports "wrong credentials" when a server that wants HTTP Basic is only unavailable.
#
# Version:  golang.org/x/oauth2 0.38.0.
# Expected: a client that leaves `AuthStyle` unset tries the other way to authenticate only after `invalid_client`. A
#           server must support HTTP Basic, and need not support a secret in the body (RFC 6749, section 2.3.1).
# Seen:     after any error, also 503, the library repeats the request at once with the secret in the body, and reports
#           only the second answer. The caller sees 401 `invalid_client`, and never the 503.
# Remedy:   set `AuthStyle: oauth2.AuthStyleInHeader`.
#
# Needs Go 1.26 or later. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'GO'
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

func main() {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, code := http.StatusUnauthorized, "invalid_client"
		if _, _, isBasic := r.BasicAuth(); isBasic {
			status, code = http.StatusServiceUnavailable, "temporarily_unavailable"
		}
		fmt.Println("  the server answers", status, code)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"error": %q}`, code)
	}))
	defer server.Close()

	reported := func(name string, style oauth2.AuthStyle) int {
		fmt.Println(name)
		config := clientcredentials.Config{ClientID: "job", ClientSecret: "right", TokenURL: server.URL, AuthStyle: style}
		_, err := config.Token(context.Background())
		var refusal *oauth2.RetrieveError
		if !errors.As(err, &refusal) {
			log.Fatalf("The behaviour has changed: %v", err)
		}
		fmt.Println("  the caller sees", refusal.Response.StatusCode, refusal.ErrorCode)
		return refusal.Response.StatusCode
	}
	if reported("default", oauth2.AuthStyleAutoDetect) != 401 || reported("AuthStyleInHeader", oauth2.AuthStyleInHeader) != 503 {
		log.Fatal("The behaviour has changed.")
	}
}
GO
go mod init finding 2>/dev/null
go get golang.org/x/oauth2@v0.38.0
go run .
