// Command go-oauth2 gets a token with golang.org/x/oauth2, calls a service, and prints the answer.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

func main() {
	config := clientcredentials.Config{ClientSecret: os.Getenv("EXEQUATUR_CLIENT_SECRET"), EndpointParams: url.Values{}}
	flag.StringVar(&config.TokenURL, "endpoint", "https://eu.id.example/token", "the URL of /token")
	flag.StringVar(&config.ClientID, "client-id", "", "the id of this [[client]]")
	scopes := flag.String("scope", "orders:read", "the scopes, separated by spaces")
	resource := flag.String("resource", "", "the id of the service's [[resource]], unless the scopes select it")
	service := flag.String("url", "http://127.0.0.1:8080/orders", "the URL to call")
	flag.Parse()
	config.Scopes = strings.Fields(*scopes)
	if *resource != "" {
		config.EndpointParams.Set("resource", *resource)
	}
	// With a person's global token, the request is an exchange (RFC 8693). Each person needs a Config of their own.
	if global := os.Getenv("GLOBAL_TOKEN"); global != "" {
		config.EndpointParams.Set("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange")
		config.EndpointParams.Set("subject_token_type", "urn:ietf:params:oauth:token-type:access_token")
		config.EndpointParams.Set("subject_token", global)
	}

	response, err := config.Client(context.Background()).Get(*service)
	var refusal *oauth2.RetrieveError
	if errors.As(err, &refusal) {
		// `exequatur help ID` explains the id. It stays empty if the answer is not the region's own.
		var reason struct {
			ID string `json:"error_id"`
		}
		_ = json.Unmarshal(refusal.Body, &reason)
		log.Fatalf("no token: %d %s %s", refusal.Response.StatusCode, refusal.ErrorCode, reason.ID)
	}
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		log.Fatalf("the service answers %s", response.Status)
	}
	if _, err := io.Copy(os.Stdout, response.Body); err != nil {
		log.Fatal(err)
	}
}
