// Package service is the part of an offline service that is the same with each JOSE library: the checks that none of
// them makes, and the answers of RFC 6750.
package service

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"net/http"
	"slices"
	"strings"
	"time"
)

// Settings are the flags of each program.
type Settings struct {
	Listen, Issuer, Audience string
}

// ParseFlags reads the command line, and ends the program if the issuer or the audience is missing.
func ParseFlags() Settings {
	var s Settings
	flag.StringVar(&s.Listen, "listen", "127.0.0.1:8080", "the address of this service")
	flag.StringVar(&s.Issuer, "issuer", "", "the issuer of the region")
	flag.StringVar(&s.Audience, "audience", "", "the id of this service's [[resource]]")
	flag.Parse()
	if s.Issuer == "" || s.Audience == "" {
		log.Fatal("set -issuer and -audience")
	}
	return s
}

// A Verifier returns an error unless the token's signature, issuer, audience and expiry are valid.
type Verifier func(ctx context.Context, token string) error

// Serve answers GET /orders for callers with the scope orders:read.
func (s Settings) Serve(verify Verifier) error {
	routes := http.NewServeMux()
	routes.Handle("GET /orders", require(verify, "orders:read", orders))
	server := &http.Server{Addr: s.Listen, Handler: routes, ReadHeaderTimeout: 10 * time.Second}
	return server.ListenAndServe()
}

func orders(w http.ResponseWriter, _ *http.Request, subject string) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(map[string]string{"subject": subject})
}

func require(verify Verifier, scope string, next func(http.ResponseWriter, *http.Request, string)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if !strings.EqualFold(scheme, "Bearer") || token == "" {
			refuse(w, http.StatusUnauthorized, "Bearer")
			return
		}
		// Some libraries also read the JSON form of a signature, in which the parts below would be unverified text.
		parts := strings.Split(token, ".")
		if len(parts) != 3 || strings.HasPrefix(strings.TrimSpace(token), "{") {
			invalid(w, "The token is no JWT")
			return
		}
		if err := verify(r.Context(), token); err != nil {
			// The error may quote the token's header or claims, so it is not for the log.
			invalid(w, "The signature, issuer, audience or expiry is invalid")
			return
		}
		header, claims := decode(parts[0]), decode(parts[1])
		subject, _ := claims["sub"].(string)
		scopes, _ := claims["scope"].(string)
		switch {
		// The same keys sign other things than access tokens (RFC 9068 section 4).
		case header["typ"] != "at+jwt" || subject == "":
			invalid(w, "The token is no access token")
		// This program checks no proof of possession, so a stolen token would pass without its key.
		case claims["cnf"] != nil:
			invalid(w, "The token is bound to a key")
		case !slices.Contains(strings.Fields(scopes), scope):
			refuse(w, http.StatusForbidden, fmt.Sprintf(`Bearer error="insufficient_scope", scope=%q`, scope))
		default:
			next(w, r, subject)
		}
	})
}

// decode returns the members of a token's part, or nil. A struct would also take a claim "Scope" for "scope".
func decode(part string) map[string]any {
	var members map[string]any
	text, err := base64.RawURLEncoding.DecodeString(part)
	if err != nil || json.Unmarshal(text, &members) != nil {
		return nil
	}
	return members
}

func invalid(w http.ResponseWriter, description string) {
	refuse(w, http.StatusUnauthorized, fmt.Sprintf(`Bearer error="invalid_token", error_description=%q`, description))
}

func refuse(w http.ResponseWriter, status int, challenge string) {
	w.Header().Set("WWW-Authenticate", challenge)
	w.WriteHeader(status)
}
