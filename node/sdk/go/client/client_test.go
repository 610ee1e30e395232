package client

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

func newKey(t *testing.T) *jose.JSONWebKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return &jose.JSONWebKey{Key: key, Algorithm: "ES256", KeyID: "k"}
}

// withKey lets the client authenticate with a key and prove it.
func withKey(key *jose.JSONWebKey) func(*Config) {
	return func(config *Config) {
		for region := range config.Credentials {
			config.Credentials[region] = Credentials{ID: "shop", Key: key}
		}
		config.ProofKey = key
	}
}

// expectSigned verifies a JWT, compares some claims, and returns its jti. A nil claim must be absent.
func expectSigned(t *testing.T, text string, key *jose.JSONWebKey, typ string, want map[string]any) any {
	t.Helper()
	signed, err := jose.ParseSignedCompact(text, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		t.Fatal(err)
	}
	payload, err := signed.Verify(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	header := signed.Signatures[0].Protected
	namesKey := header.KeyID == key.KeyID
	if typ == "dpop+jwt" {
		namesKey = header.JSONWebKey != nil && header.JSONWebKey.IsPublic()
	}
	if header.ExtraHeaders[jose.HeaderType] != typ || !namesKey {
		t.Errorf("header = %+v, want the type %s and the key", header, typ)
	}
	var claims map[string]any
	if err := json.Unmarshal(payload, &claims); err != nil {
		t.Fatal(err)
	}
	for name, value := range want {
		if claims[name] != value {
			t.Errorf("%s of %s = %v, want %v", name, typ, claims[name], value)
		}
	}
	return claims["jti"]
}

// held returns a reply that closes arrived, and then waits for release.
func held(t *testing.T) (given reply, arrived chan struct{}, release func()) {
	arrived = make(chan struct{})
	released := make(chan struct{})
	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	return reply{before: func(*http.Request) { close(arrived); <-released }}, arrived, release
}

func together(count int, work func(index int)) (wait func()) {
	var group sync.WaitGroup
	for index := range count {
		group.Add(1)
		go func() {
			defer group.Done()
			work(index)
		}()
	}
	return group.Wait
}

func TestNewRefusesAWrongConfiguration(t *testing.T) {
	const file = `{"regions": {"eu": {"issuer": "https://eu.example"}}, "home_regions": {}}`
	replace := func(from, to string) func(*Config) {
		return func(c *Config) { c.Federation = []byte(strings.Replace(file, from, to, 1)) }
	}
	key := newKey(t)
	public := key.Public()
	for _, test := range []struct {
		says   string
		change func(*Config)
	}{
		{"config export", func(c *Config) { c.Federation = nil }},
		{"lacks `regions`", replace("home_regions", "other")},
		{"JSON Pointer", replace("{}", `{"https://login.example": {"from": "region"}}`)},
		{"not an HTTPS URL", replace("https://", "http://127.0.0.1.")},
		{`write "https://eu.example"`, replace("eu.example", "eu.example/")},
		{"is empty", func(c *Config) { c.Credentials = nil }},
		{`"uk" is not a region`, func(c *Config) { c.Credentials["uk"] = c.Credentials["eu"] }},
		{`"uk" is not a region`, func(c *Config) { c.Services = map[string]string{"https://uk.example": "uk"} }},
		{"either a Secret or a Key", func(c *Config) { c.Credentials["eu"] = Credentials{ID: "shop"} }},
		{"either a Secret or a Key", func(c *Config) { c.Credentials["eu"] = Credentials{"shop", "s", key} }},
		{"private key", withKey(&public)},
		{"private key", withKey(&jose.JSONWebKey{Key: make([]byte, 32), Algorithm: "HS256"})},
		{`Algorithm is ""`, withKey(&jose.JSONWebKey{Key: key.Key})},
		{`Algorithm is "ES384"`, withKey(&jose.JSONWebKey{Key: key.Key, Algorithm: "ES384"})},
		{"CacheSize", func(c *Config) { c.CacheSize = -1 }},
	} {
		config := Config{Federation: []byte(file), Credentials: map[string]Credentials{"eu": {ID: "shop", Secret: "s"}}}
		test.change(&config)
		if _, err := New(config); err == nil || !strings.Contains(err.Error(), test.says) {
			t.Errorf("New() = %v, want an error that says %q", err, test.says)
		}
	}
}

func TestOptionsReachTheRegionsAndHaveTheirOwnTokens(t *testing.T) {
	f := newFederation(t)
	client := f.client()
	global := european(t, "ada")
	source := client.TokenSource(t.Context(), usService, global, WithScopes("a", "b"), WithPurpose("help"), AsIDToken())
	f.expect()
	token, err := source.Token()
	if err != nil || token.Extra("scope") != "read" || token.Type() != "Bearer" || token.Expiry.Unix() != 1300 {
		t.Fatalf("Token() = %+v, %v", token, err)
	}
	for index, request := range f.expect("eu grant", "us redeem") {
		want := []url.Values{{
			"grant_type":            {"urn:ietf:params:oauth:grant-type:token-exchange"},
			"subject_token":         {global},
			"subject_token_type":    {"urn:ietf:params:oauth:token-type:id_token"},
			"audience":              {f.url("us")},
			"scope":                 {"a b"},
			"authorization_details": {`[{"purpose":"help","type":"exequatur_purpose"}]`},
		}, {
			"grant_type": {"urn:ietf:params:oauth:grant-type:jwt-bearer"},
			"assertion":  {"a grant"},
			"resource":   {usService},
		}}[index]
		if !reflect.DeepEqual(request.form, want) {
			t.Errorf("form = %v, want %v", request.form, want)
		}
		if id, secret, _ := (&http.Request{Header: request.header}).BasicAuth(); id != "shop" || secret != "a+secret" {
			t.Errorf("credentials = %q, %q", id, secret)
		}
	}
	for index, options := range [][]Option{nil, {WithScopes("a")}, {WithPurpose("help")}, {AsIDToken()}} {
		expectToken(t, client.TokenSource(t.Context(), usService, global, options...), fmt.Sprint("us ", index+2))
	}
}

func TestAKeySignsEachRequestAnewWithTheNonceOfItsRegion(t *testing.T) {
	f := newFederation(t)
	key := newKey(t)
	challenge := func(nonce string) []reply {
		return []reply{{Status: 400, Nonce: nonce, Body: map[string]any{"error": "use_dpop_nonce"}}}
	}
	f.play(script{Answers: map[string][]reply{"eu": challenge("n1"), "us": challenge("n2")}})
	expectToken(t, f.client(withKey(key)).TokenSource(t.Context(), usService, european(t, "ada")), "us 1")
	ids := map[any]bool{}
	for index, request := range f.expect("eu grant", "eu grant", "us redeem", "us redeem") {
		issuer := f.url(request.issuer)
		proof := map[string]any{"htm": "POST", "htu": issuer + "/token", "nonce": []any{nil, "n1", nil, "n2"}[index]}
		ids[expectSigned(t, request.header.Get("DPoP"), key, "dpop+jwt", proof)] = true
		assertion := map[string]any{"iss": "shop", "sub": "shop", "aud": issuer, "iat": 1000.0, "exp": 1060.0}
		ids[expectSigned(t, request.form.Get("client_assertion"), key, "client-authentication+jwt", assertion)] = true
		if request.header.Get("Authorization") != "" {
			t.Error("the request has two credentials")
		}
	}
	if len(ids) != 8 {
		t.Errorf("8 JWTs have %d different jti", len(ids))
	}
}

func TestClientCredentialsAreKeptAndOutlastAnOutage(t *testing.T) {
	f := newFederation(t)
	source := f.client().ClientCredentials(t.Context(), "eu", euService, WithScopes("read"))
	f.answer("eu", hangUp)
	if _, err := source.Token(); !errors.Is(err, ErrUnavailable) {
		t.Errorf("Token() = %v, want ErrUnavailable", err)
	}
	expectToken(t, source, "eu 1")
	expectToken(t, source, "eu 1")
	last := f.expect("eu client_credentials", "eu client_credentials")[1]
	if last.form.Get("resource") != euService || last.form.Get("scope") != "read" {
		t.Errorf("form = %v", last.form)
	}
}

func TestABlockOfTheClientEndsATokenThatIsStillValid(t *testing.T) {
	f := newFederation(t)
	source := f.client().ClientCredentials(t.Context(), "eu", euService)
	expectToken(t, source, "eu 1")
	f.advance(241)
	f.answer("eu", reply{Status: 400, Body: map[string]any{"error_id": "client_blocked"}})
	if _, err := source.Token(); details(err).ID != "client_blocked" {
		t.Errorf("Token() = %v, want client_blocked", err)
	}
}

func TestAPersonWithoutAGlobalTokenDoesNotGetTheClientsToken(t *testing.T) {
	client := newFederation(t).client()
	expectToken(t, client.ClientCredentials(t.Context(), "eu", euService), "eu 1")
	if _, err := client.TokenSource(t.Context(), euService, "").Token(); !errors.Is(err, ErrLoginNeeded) {
		t.Errorf("Token() = %v, want ErrLoginNeeded", err)
	}
}

func TestSimultaneousCallsShareARequestThatOutlivesTheFirstCaller(t *testing.T) {
	f := newFederation(t)
	slow, arrived, release := held(t)
	f.answer("eu", slow)
	client := f.client()
	source := client.TokenSource(t.Context(), euService, european(t, "ada"))
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-arrived; cancel() }()
	if _, err := source.TokenContext(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("TokenContext() = %v, want context.Canceled", err)
	}
	wait := together(16, func(int) { expectToken(t, source, "eu 1") })
	// Another person does not wait meanwhile.
	expectToken(t, client.TokenSource(t.Context(), euService, european(t, "grace")), "eu 2")
	release()
	wait()
	f.expect("eu exchange", "eu exchange")
}

func TestOnlyOneCallWaitsForAnEarlyRenewal(t *testing.T) {
	f := newFederation(t)
	source := f.client().TokenSource(t.Context(), euService, european(t, "ada"))
	expectToken(t, source, "eu 1")
	slow, arrived, release := held(t)
	f.answer("eu", slow)
	f.advance(241)
	wait := together(1, func(int) { expectToken(t, source, "eu 2") })
	<-arrived
	expectToken(t, source, "eu 1")
	release()
	wait()
}

func TestManyRefusalsOfOneTokenCauseOneRenewal(t *testing.T) {
	f := newFederation(t)
	source := f.client().TokenSource(t.Context(), euService, european(t, "ada"))
	refused, err := source.Token()
	if err != nil {
		t.Fatal(err)
	}
	together(16, func(int) {
		source.Discard(refused)
		expectToken(t, source, "eu 2")
	})()
	f.expect("eu exchange", "eu exchange")
}

func TestTheCacheKeepsTheTokensThatWereUsedLast(t *testing.T) {
	f := newFederation(t)
	client := f.client(func(config *Config) { config.CacheSize = 2 })
	for _, step := range [][2]string{{"a", "eu 1"}, {"b", "eu 2"}, {"a", "eu 1"}, {"c", "eu 3"}, {"a", "eu 1"}, {"b", "eu 4"}} {
		expectToken(t, client.TokenSource(t.Context(), euService, european(t, step[0])), step[1])
		// Tokens that get nothing displace none.
		if _, err := client.TokenSource(t.Context(), euService, "junk"+step[1]).Token(); err == nil {
			t.Error("junk got a token")
		}
	}
}

func TestPeopleKeepTheirOwnTokensWhileTheCacheOverflowsAndTheRegionFlaps(t *testing.T) {
	f := newFederation(t)
	client := f.client(withKey(newKey(t)), func(config *Config) { config.CacheSize = 3 })
	var owners sync.Map
	together(16, func(index int) {
		person := fmt.Sprint(index % 8)
		source := client.TokenSource(t.Context(), euService, european(t, person))
		for round := range 12 {
			switch round % 4 {
			case 1:
				f.answer("eu", hangUp)
			case 3:
				f.play(script{})
				f.advance(250)
			}
			token, err := source.Token()
			if err != nil {
				if !errors.Is(err, ErrUnavailable) {
					t.Error(err)
				}
				continue
			}
			if owner, _ := owners.LoadOrStore(token.AccessToken, person); owner != person {
				t.Errorf("%s got the token of %s", person, owner)
			}
			if round%2 == 0 {
				source.Discard(token)
			}
		}
	})()
	client.cache.mu.Lock()
	defer client.cache.mu.Unlock()
	if got := len(client.cache.entries); got != 3 || client.cache.byUse.Len() != 3 {
		t.Errorf("the cache has %d entries and a list of %d, want 3", got, client.cache.byUse.Len())
	}
}

func TestObserveGetsTheAttemptsThatAStandInCanServe(t *testing.T) {
	f := newFederation(t)
	var seen []Attempt
	client := f.client(func(config *Config) { config.Observe = func(a Attempt) { seen = append(seen, a) } })
	f.answer("eu", reply{Status: 503, RetryAfter: "0"}, reply{Status: 400}, reply{}, reply{Status: 503})
	for index, service := range []string{euService, euService, usService} {
		if _, err := client.TokenSource(t.Context(), service, european(t, "ada")).Token(); (err == nil) != (index == 1) {
			t.Errorf("call %d: %v", index, err)
		}
	}
	want := `[{"at":1000,"client":"shop","served":false},{"at":1000,"client":"shop","served":true}]`
	if got := string(marshal(t, seen)); got != want {
		t.Errorf("attempts = %s, want %s", got, want)
	}
}

func TestAnErrorHasTheDemandsForALoginOrItsCause(t *testing.T) {
	f := newFederation(t)
	global := european(t, "ada")
	f.answer("eu", reply{Status: 400, Body: map[string]any{"error": "insufficient_user_authentication", "acr_values": "mfa"}})
	_, err := f.client().TokenSource(t.Context(), euService, global).Token()
	if got := details(err); !errors.Is(err, ErrLoginNeeded) || got.ACRValues != "mfa" || got.MaxAge != nil {
		t.Errorf("Token() = %#v", err)
	}
	cause := errors.New("no route")
	offline := f.client(withTransport(func(*http.Request) (*http.Response, error) { return nil, cause }))
	if _, err := offline.TokenSource(t.Context(), euService, global).Token(); !errors.Is(err, cause) {
		t.Errorf("Token() = %v, want its cause", err)
	}
}

func TestAnAnswerHasALimitInSizeAndTime(t *testing.T) {
	f := newFederation(t)
	client := f.client()
	f.answer("us", reply{Status: 200, Body: map[string]any{"access_token": strings.Repeat("a", answerLimit)}}, silent)
	source := client.ClientCredentials(t.Context(), "us", usService)
	if _, err := source.Token(); err == nil || !strings.Contains(err.Error(), "too large") {
		t.Errorf("Token() = %v, want a refusal of the size", err)
	}
	client.timing.request = time.Millisecond
	if _, err := source.Token(); !errors.Is(err, ErrUnavailable) {
		t.Errorf("Token() = %v, want ErrUnavailable", err)
	}
}

func TestATokenIsNotSentIfItsHomeRegionCannotBeDecided(t *testing.T) {
	const unknown = `{"at": "/sub", "contains": "a"}`
	services := func(when string) string { return `{"fixed": "us", "services": {"fixed": "eu", "when": ` + when + `}}` }
	for _, rule := range []string{
		services(unknown),
		services(`{"not": ` + unknown + `}`),
		services(`{"all": [` + unknown + `]}`),
		services(`{"any": [` + unknown + `]}`),
		services(`{"at": "/sub", "same_as": "/sub", "ignoring": "case"}`),
		`{"from": "/groups", "map": {}, "missing": "us"}`,
	} {
		f := newFederation(t)
		f.vectors.HomeRegions = json.RawMessage(`{"https://login.example": ` + rule + `}`)
		claims := map[string]any{"iss": "https://login.example", "sub": "a", "_claim_names": map[string]any{"groups": "s"}}
		_, err := f.client().TokenSource(t.Context(), euService, unsigned(t, claims)).Token()
		if err == nil || !strings.Contains(err.Error(), "unknown") {
			t.Errorf("%s: %v, want an error", rule, err)
		}
		f.expect()
	}
}

func TestPrintedValuesHaveNoSecretAndNoToken(t *testing.T) {
	f := newFederation(t)
	var config Config
	client := f.client(func(used *Config) { config = *used })
	global := european(t, "ada")
	source := client.TokenSource(t.Context(), euService, global)
	expectToken(t, source, "eu 1")
	var out bytes.Buffer
	for _, value := range []any{config, config.Credentials["eu"], client, source, source.Transport(nil)} {
		for _, verb := range []string{"%v", "%+v", "%#v", "%s"} {
			fmt.Fprintf(&out, verb, value)
		}
		slog.New(slog.NewJSONHandler(&out, nil)).Info("", "value", value)
	}
	for _, hidden := range []string{"a secret", global, "eu 1"} {
		if strings.Contains(out.String(), hidden) {
			t.Errorf("the output has %q", hidden)
		}
	}
}

func TestAPrintedConfigHasNoProofKey(t *testing.T) {
	private := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{7}, ed25519.SeedSize))
	config := Config{ProofKey: &jose.JSONWebKey{Key: private, Algorithm: "EdDSA"}}
	for _, verb := range []string{"%v", "%+v", "%s", "%q"} {
		if printed := fmt.Sprintf(verb, config); strings.Contains(printed, "7 7 7") {
			t.Errorf("%s prints the key", verb)
		}
	}
}

func TestOnlyTheCaseOfASCIIIsIgnoredInTheNameOfAService(t *testing.T) {
	var when condition
	decodeStrictly(t, []byte(`{"at": "/name", "beginning": "service-", "same_as": "/azp"}`), &when)
	for name, want := range map[string]bool{"service-KIOSK": true, "service-kio\u017fk": false, "service-\u212aiosk": false} {
		if got, err := when.holds(claims{"name": name, "azp": "kiosk"}); got != want || err != nil {
			t.Errorf("%+q: got %v and %v, want %v", name, got, err, want)
		}
	}
}
