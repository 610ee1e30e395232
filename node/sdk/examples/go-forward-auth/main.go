// Command go-forward-auth is a service that asks /verify about each request, as a gateway does. The region checks
// audience, scope, revocations and proofs of possession. It needs only the standard library.
package main

import (
	"encoding/base64"
	"encoding/json"
	"flag"
	"log"
	"net/http"
	"net/url"
	"os"
	"time"
)

func main() {
	secret := os.Getenv("EXEQUATUR_CLIENT_SECRET")
	listen := flag.String("listen", "127.0.0.1:8080", "the address of this service")
	endpoint := flag.String("endpoint", "https://eu.id.example/verify", "the URL of /verify")
	audience := flag.String("audience", "", "the id of this service's [[resource]]: a URL with the host that clients use")
	clientID := flag.String("client-id", "", "a client that introspect_as of the resource names")
	flag.Parse()
	resource, err := url.Parse(*audience)
	if err != nil || resource.Host == "" || *clientID == "" || secret == "" {
		log.Fatal("set -audience to a URL, -client-id and the variable EXEQUATUR_CLIENT_SECRET")
	}
	// Both are form-encoded first (RFC 6749 section 2.3.1).
	pair := url.QueryEscape(*clientID) + ":" + url.QueryEscape(secret)
	region := &region{*endpoint, *audience, resource, "Basic " + base64.StdEncoding.EncodeToString([]byte(pair))}

	routes := http.NewServeMux()
	routes.Handle("GET /orders", region.require("orders:read", orders))
	server := &http.Server{Addr: *listen, Handler: routes, ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func orders(w http.ResponseWriter, _ *http.Request, subject string) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(map[string]string{"subject": subject})
}

type region struct {
	endpoint, audience string
	service            *url.URL
	credentials        string
}

// require passes only requests that the region permits.
func (g *region) require(scope string, next func(http.ResponseWriter, *http.Request, string)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer, err := g.ask(r, scope)
		if err != nil {
			unavailable(w, err)
			return
		}
		answer.Body.Close()
		subject, err := url.PathUnescape(answer.Header.Get("Exequatur-Subject"))
		switch status := answer.StatusCode; {
		// Another server at this address could answer 200 too, but would name no subject.
		case status == http.StatusOK && err == nil && subject != "":
			next(w, r, subject)
		case status == http.StatusUnauthorized || status == http.StatusForbidden:
			w.Header()["Www-Authenticate"] = answer.Header.Values("WWW-Authenticate")
			w.WriteHeader(status)
		default:
			unavailable(w, answer.Status)
		}
	})
}

// unavailable answers 503. After 401, clients would discard their valid tokens.
func unavailable(w http.ResponseWriter, cause any) {
	log.Printf("/verify gives no decision: %v", cause)
	w.Header().Set("Retry-After", "2")
	w.WriteHeader(http.StatusServiceUnavailable)
}

// client follows no redirect, which could take the token to another host. Without a time limit, requests would pile
// up while the region is silent.
var client = &http.Client{
	Timeout:       15 * time.Second,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func (g *region) ask(r *http.Request, scope string) (*http.Response, error) {
	query := url.Values{"resource": {g.audience}, "scope": {scope}}
	question, err := http.NewRequestWithContext(r.Context(), http.MethodGet, g.endpoint+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	question.Header = http.Header{
		"Exequatur-Authorization": {g.credentials},
		"Authorization":           r.Header.Values("Authorization"),
		// A proof names the method and the URL. The host is not the request's, because the sender chooses that.
		"Dpop":               r.Header.Values("DPoP"),
		"X-Forwarded-Method": {r.Method},
		"X-Forwarded-Proto":  {g.service.Scheme},
		"X-Forwarded-Host":   {g.service.Host},
		"X-Forwarded-Uri":    {r.URL.EscapedPath()},
	}
	return client.Do(question)
}
