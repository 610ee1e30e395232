// Command go-introspection is a service that asks the region about each token (RFC 7662). It needs only the standard
// library.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
)

func main() {
	region := &introspector{secret: os.Getenv("EXEQUATUR_CLIENT_SECRET")}
	listen := flag.String("listen", "127.0.0.1:8080", "the address of this service")
	flag.StringVar(&region.endpoint, "endpoint", "https://eu.id.example/introspect", "the URL of /introspect")
	flag.StringVar(&region.audience, "audience", "", "the id of this service's [[resource]]")
	flag.StringVar(&region.clientID, "client-id", "", "a client that introspect_as of the resource names")
	flag.Parse()
	if region.audience == "" || region.clientID == "" || region.secret == "" {
		log.Fatal("set -audience, -client-id and the variable EXEQUATUR_CLIENT_SECRET")
	}

	routes := http.NewServeMux()
	routes.Handle("GET /orders", region.require("orders:read", orders))
	server := &http.Server{Addr: *listen, Handler: routes, ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func orders(w http.ResponseWriter, _ *http.Request, caller *claims) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(map[string]string{"subject": caller.Subject})
}

// claims is the region's answer about a token.
type claims struct {
	Active   bool           `json:"active"`
	Subject  string         `json:"sub"`
	Audience any            `json:"aud"` // a string, or a list of strings
	Scope    string         `json:"scope"`
	BoundTo  map[string]any `json:"cnf"`
}

func (c *claims) isFor(audience string) bool {
	list, _ := c.Audience.([]any)
	return c.Audience == audience || slices.Contains(list, any(audience))
}

type introspector struct {
	endpoint, audience, clientID, secret string
}

// require passes only requests with an active token that is for this service and has the scope.
func (i *introspector) require(scope string, next func(http.ResponseWriter, *http.Request, *claims)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if !strings.EqualFold(scheme, "Bearer") || token == "" {
			refuse(w, http.StatusUnauthorized, "Bearer")
			return
		}
		caller, err := i.introspect(r.Context(), token)
		switch {
		case err != nil:
			// After 401, clients would discard their valid tokens.
			log.Printf("cannot introspect a token: %v", err)
			w.Header().Set("Retry-After", "2")
			w.WriteHeader(http.StatusServiceUnavailable)
		// The region answers for every resource that names this client, and cannot check that the sender has the key
		// of a bound token.
		case !caller.Active || !caller.isFor(i.audience) || caller.BoundTo != nil:
			refuse(w, http.StatusUnauthorized, `Bearer error="invalid_token"`)
		case !slices.Contains(strings.Fields(caller.Scope), scope):
			refuse(w, http.StatusForbidden, fmt.Sprintf(`Bearer error="insufficient_scope", scope=%q`, scope))
		default:
			next(w, r, caller)
		}
	})
}

func refuse(w http.ResponseWriter, status int, challenge string) {
	w.Header().Set("WWW-Authenticate", challenge)
	w.WriteHeader(status)
}

// client follows no redirect, which could take the token to another host. Without a time limit, requests would pile
// up while the region is silent.
var client = &http.Client{
	Timeout:       15 * time.Second,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func (i *introspector) introspect(ctx context.Context, token string) (*claims, error) {
	form := url.Values{"token": {token}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, i.endpoint, strings.NewReader(form))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	// Both are form-encoded first (RFC 6749 section 2.3.1).
	request.SetBasicAuth(url.QueryEscape(i.clientID), url.QueryEscape(i.secret))
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers with the status %d, not 200", i.endpoint, response.StatusCode)
	}
	var caller claims
	if err := json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&caller); err != nil {
		return nil, fmt.Errorf("reading the answer of %s: %w", i.endpoint, err)
	}
	return &caller, nil
}
