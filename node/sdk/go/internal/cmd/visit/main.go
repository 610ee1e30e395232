// Visit lets people of a real federation use services, for tests and drills:
//
//	visit PLAN
//
// PLAN is a JSON file: federation (by `exequatur config export`), client and secret, services (their regions), people
// (their global tokens), resources to ask for, and nodes: where requests for a host go, if nothing resolves its name.
// Every token is bound to a key. SSL_CERT_FILE names a private certificate authority.
//
// It prints one JSON object: for each person and resource the issuer of the token, "stand-in" if a stand-in has issued
// it, or the id of the error.
//
// With repeat in the plan, the first person by name asks for a new token for the first resource until the program is
// killed. A line is printed whenever that outcome changes. The global token is read again each time.
package main

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"exequatur.example/sdk/client"
)

type plan struct {
	Federation json.RawMessage
	Client     string
	Secret     string
	Services   map[string]string
	People     map[string]string
	Resources  []string
	Nodes      nodes
	Repeat     bool
}

// nodes leads the requests for a host to another address.
type nodes map[string]string

func (n nodes) RoundTrip(request *http.Request) (*http.Response, error) {
	if node, ok := n[request.URL.Host]; ok {
		address, err := url.Parse(node + request.URL.RequestURI())
		if err != nil {
			return nil, err
		}
		request = request.Clone(request.Context())
		request.URL = address
		request.Host = address.Host
	}
	return http.DefaultTransport.RoundTrip(request)
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: visit PLAN")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(file string) error {
	plan, err := readPlan(file)
	if err != nil {
		return err
	}
	application, err := newClient(plan)
	if err != nil {
		return err
	}
	if plan.Repeat {
		return repeat(application, file)
	}
	outcomes := map[string]map[string]string{}
	for person, globalToken := range plan.People {
		outcomes[person] = map[string]string{}
		for _, resource := range plan.Resources {
			if outcomes[person][resource], err = ask(application, resource, globalToken); err != nil {
				return err
			}
		}
	}
	return json.NewEncoder(os.Stdout).Encode(outcomes)
}

func readPlan(file string) (*plan, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var plan plan
	if err := json.Unmarshal(text, &plan); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if len(plan.People) == 0 || len(plan.Resources) == 0 {
		return nil, fmt.Errorf("%s: expected at least one of `people` and of `resources`", file)
	}
	return &plan, nil
}

func newClient(plan *plan) (*client.Client, error) {
	var federation struct{ Regions map[string]any }
	if err := json.Unmarshal(plan.Federation, &federation); err != nil {
		return nil, fmt.Errorf("reading `federation`: %w", err)
	}
	credentials := map[string]client.Credentials{}
	for region := range federation.Regions {
		credentials[region] = client.Credentials{ID: plan.Client, Secret: plan.Secret}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	return client.New(client.Config{
		Federation:  plan.Federation,
		Credentials: credentials,
		Services:    plan.Services,
		ProofKey:    &jose.JSONWebKey{Key: key, Algorithm: string(jose.ES256)},
		HTTPClient:  &http.Client{Transport: plan.Nodes},
	})
}

func repeat(application *client.Client, file string) error {
	for last := ""; ; time.Sleep(200 * time.Millisecond) {
		plan, err := readPlan(file)
		if err != nil {
			return err
		}
		person := slices.Sorted(maps.Keys(plan.People))[0]
		outcome, err := ask(application, plan.Resources[0], plan.People[person])
		if err != nil {
			return err
		}
		if outcome != last {
			fmt.Println(outcome)
		}
		last = outcome
	}
}

// ask gets a new token, and returns its issuer or "stand-in", or the id of the refusal, or the text of an error
// without an id.
func ask(application *client.Client, resource, globalToken string) (string, error) {
	source := application.TokenSource(context.Background(), resource, globalToken)
	token, err := source.Token()
	var refusal *client.Error
	if errors.As(err, &refusal) {
		return cmp.Or(refusal.ID, refusal.Error()), nil
	}
	if err != nil {
		return "", err
	}
	source.Discard(token)
	parts := strings.Split(token.AccessToken, ".")
	if len(parts) != 3 {
		return "", errors.New("the token is not a JWT")
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return "", err
	}
	var claims struct {
		Iss  string
		Home string `json:"exq_home"`
		Cnf  struct{ Jkt string }
	}
	if err := json.Unmarshal(payload, &claims); err != nil {
		return "", err
	}
	if claims.Cnf.Jkt == "" {
		return "", fmt.Errorf("the token of %s is not bound to a key", claims.Iss)
	}
	if claims.Home != "" {
		return "stand-in", nil
	}
	return claims.Iss, nil
}
