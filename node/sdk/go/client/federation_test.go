package client

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	euService = "https://eu.example"
	usService = "https://us.example"
)

// A reply replaces the usual answer of a region.
type reply struct {
	Status     int            `json:"status"`
	Body       map[string]any `json:"body"`
	Text       string         `json:"text"`
	Location   string         `json:"location"`
	RetryAfter string         `json:"retry_after"`
	Nonce      string         `json:"dpop_nonce"`
	HangUp     bool           `json:"hang_up"`

	// before runs first, and may block. A reply without a status is then the usual one.
	before func(*http.Request)
}

var (
	hangUp = reply{HangUp: true}
	silent = reply{HangUp: true, before: func(request *http.Request) { <-request.Context().Done() }}
)

// A script says how the regions answer.
type script struct {
	Answers map[string][]reply `json:"answers"`
}

type received struct {
	issuer string
	kind   string
	header http.Header
	form   url.Values
}

func (r received) has(text string) bool { return strings.Contains(fmt.Sprint(r.header, r.form), text) }

// A federation has the regions eu, us and ap on loopback, and a clock.
type federation struct {
	t       *testing.T
	vectors *vectors
	servers map[string]*httptest.Server

	mu       sync.Mutex
	script   script
	requests []received
	issued   map[string]int
	time     time.Time
}

func newFederation(t *testing.T) *federation {
	f := &federation{
		t:       t,
		vectors: readVectors(t),
		servers: map[string]*httptest.Server{},
		issued:  map[string]int{},
		time:    time.Unix(1000, 0),
	}
	for _, name := range []string{"eu", "us", "ap"} {
		f.servers[name] = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			f.serve(name, w, r)
		}))
		t.Cleanup(f.servers[name].Close)
	}
	return f
}

func (f *federation) url(issuer string) string { return f.servers[issuer].URL }

// client returns a client with a secret.
func (f *federation) client(changes ...func(*Config)) *Client {
	f.t.Helper()
	file := marshal(f.t, map[string]any{
		"home_regions": f.vectors.HomeRegions,
		"regions": map[string]any{
			"eu": map[string]any{"issuer": f.url("eu")},
			"us": map[string]any{"issuer": f.url("us")},
			"ap": map[string]any{"issuer": f.url("ap")},
			"sa": map[string]any{"issuer": "http://127.0.0.1:1"},
		},
	})
	own := Credentials{ID: "shop", Secret: "a secret"}
	config := Config{
		Federation:  file,
		Credentials: map[string]Credentials{"eu": own, "us": own, "ap": own},
		Services:    f.vectors.Services,
	}
	for _, change := range changes {
		change(&config)
	}
	client, err := New(config)
	if err != nil {
		f.t.Fatal(err)
	}
	// A region does not count as silent because the machine pauses.
	*client.timing = timing{now: f.now, request: time.Hour}
	return client
}

func (f *federation) now() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.time
}

func (f *federation) advance(seconds int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.time = f.time.Add(time.Duration(seconds) * time.Second)
}

func (f *federation) play(script script) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.script = script
}

// answer sets the next answers of one issuer.
func (f *federation) answer(issuer string, replies ...reply) {
	f.play(script{Answers: map[string][]reply{issuer: replies}})
}

// take returns the requests since it was last called.
func (f *federation) take() []received {
	f.mu.Lock()
	defer f.mu.Unlock()
	requests := f.requests
	f.requests = nil
	return requests
}

// expect takes the requests, and compares their issuers and kinds.
func (f *federation) expect(want ...string) []received {
	f.t.Helper()
	requests := f.take()
	var got []string
	for _, request := range requests {
		got = append(got, request.issuer+" "+request.kind)
	}
	if !slices.Equal(got, want) {
		f.t.Fatalf("requests = %q, want %q", got, want)
	}
	return requests
}

func (f *federation) serve(region string, w http.ResponseWriter, r *http.Request) {
	if err := r.ParseForm(); err != nil {
		panic(http.ErrAbortHandler) // The client has withdrawn the request.
	}
	kind := path.Base(r.URL.Path)
	switch form := r.PostForm; {
	case form.Has("refresh_token"):
		kind = "refresh " + form.Get("refresh_token")
	case form.Has("assertion"):
		kind = "redeem"
	case form.Has("audience"):
		kind = "grant"
	case form.Has("subject_token"):
		kind = "exchange"
	case form.Has("grant_type"):
		kind = form.Get("grant_type")
	}
	given := f.record(received{region, kind, r.Header, r.PostForm})
	if given.before != nil {
		given.before(r)
	}
	if given.HangUp {
		panic(http.ErrAbortHandler)
	}
	if given.Location != "" {
		w.Header().Set("Location", f.url(given.Location)+"/token")
	}
	if given.RetryAfter != "" {
		w.Header().Set("Retry-After", given.RetryAfter)
	}
	if given.Nonce != "" {
		w.Header().Set("DPoP-Nonce", given.Nonce)
	}
	w.WriteHeader(given.Status)
	io.WriteString(w, cmp.Or(given.Text, string(marshal(f.t, given.Body))))
}

func (f *federation) record(request received) reply {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests = append(f.requests, request)
	var given reply
	if replies := f.script.Answers[request.issuer]; len(replies) > 0 {
		given = replies[0]
		f.script.Answers[request.issuer] = replies[1:]
	}
	if given.Status != 0 || given.HangUp {
		return given
	}
	given.Status = http.StatusOK
	given.Body = map[string]any{"access_token": "a grant", "token_type": "N_A"}
	if request.kind != "grant" {
		f.issued[request.issuer]++
		text := fmt.Sprint(request.issuer, " ", f.issued[request.issuer])
		given.Body = map[string]any{"access_token": text, "token_type": "Bearer", "expires_in": 300, "scope": "read"}
	}
	return given
}

func marshal(t *testing.T, value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		t.Error(err)
	}
	return text
}

// decodeStrictly fails the test if the text has a member that the value lacks.
func decodeStrictly(t *testing.T, text []byte, value any) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	decoder.UseNumber()
	if err := decoder.Decode(value); err != nil {
		t.Fatal(err)
	}
}

func unsigned(t *testing.T, claims map[string]any) string {
	return "eyJhbGciOiJFUzI1NiJ9." + base64.RawURLEncoding.EncodeToString(marshal(t, claims)) + ".bm90IHNpZ25lZA"
}

// european returns the global token of a person who is at home in eu.
func european(t *testing.T, name string) string {
	return unsigned(t, map[string]any{
		"iss":     "https://login.example",
		"sub":     name,
		"address": map[string]any{"home/region": "EU"},
	})
}

func expectToken(t *testing.T, source *Source, want string) {
	t.Helper()
	token, err := source.Token()
	if err != nil {
		t.Errorf("Token() failed: %v, want %q", err, want)
	} else if token.AccessToken != want {
		t.Errorf("Token() = %q, want %q", token.AccessToken, want)
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(request *http.Request) (*http.Response, error) { return f(request) }

func withTransport(transport roundTripFunc) func(*Config) {
	return func(config *Config) { config.HTTPClient = &http.Client{Transport: transport} }
}
