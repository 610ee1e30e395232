package verify

import (
	"bytes"
	"compress/zlib"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	testAudience = "https://api.example/orders"
	metadataPath = "/.well-known/openid-configuration"
	listKeysPath = "/jwks/status-lists"
	listPath     = "/statuslists/00000000000000ab"
)

// A clock moves only when a test advances it.
type clock struct{ seconds atomic.Int64 }

func (c *clock) now() time.Time { return time.Unix(1_782_000_000+c.seconds.Load(), 0) }

// A region is an HTTP server that is an issuer. Tests replace its handlers.
type region struct {
	url   string
	clock *clock

	mu                sync.Mutex
	tokenKey, listKey jose.JSONWebKey
	handlers          map[string]http.HandlerFunc
	metadata          map[string]any
	array             [8]byte
	requests          map[string]int
}

func newRegion(t testing.TB, c *clock) *region {
	r := &region{clock: c, tokenKey: newKey(), listKey: newKey(), requests: map[string]int{}}
	r.handlers = map[string]http.HandlerFunc{
		metadataPath: r.serveMetadata,
		"/jwks":      r.serveKeys(&r.tokenKey),
		"/jwks/home": r.serveKeys(&r.tokenKey),
		listKeysPath: r.serveKeys(&r.listKey),
		listPath:     r.serveList,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		handler := answerWith(http.StatusNotFound)
		r.change(func() {
			r.requests[request.URL.Path]++
			if found := r.handlers[request.URL.Path]; found != nil {
				handler = found
			}
		})
		handler(w, request)
	}))
	r.url = server.URL
	t.Cleanup(server.Close)
	return r
}

func (r *region) change(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

// handle replaces a handler, and returns the previous one.
func (r *region) handle(path string, handler http.HandlerFunc) (previous http.HandlerFunc) {
	r.change(func() {
		previous = r.handlers[path]
		r.handlers[path] = handler
	})
	return previous
}

// hold computes the answers at a path at once, but sends them only after release.
func (r *region) hold(t *testing.T, path string) (arrived <-chan struct{}, release func()) {
	arrivals := make(chan struct{}, 1024)
	released, release := context.WithCancel(t.Context())
	r.change(func() {
		previous := r.handlers[path]
		r.handlers[path] = func(w http.ResponseWriter, request *http.Request) {
			answer := httptest.NewRecorder()
			previous(answer, request)
			arrivals <- struct{}{}
			<-released.Done()
			w.WriteHeader(answer.Code)
			w.Write(answer.Body.Bytes())
		}
	})
	return arrivals, release
}

func (r *region) count(path string) (count int) {
	r.change(func() { count = r.requests[path] })
	return count
}

func (r *region) wantCount(t *testing.T, path string, want int) {
	t.Helper()
	if got := r.count(path); got != want {
		t.Errorf("%s was requested %d times, want %d", path, got, want)
	}
}

// publish replaces members of the metadata, and removes those that are nil.
func (r *region) publish(members map[string]any) { r.change(func() { r.metadata = members }) }

func (r *region) serveMetadata(w http.ResponseWriter, _ *http.Request) {
	issuer := r.url
	metadata := map[string]any{
		"issuer":                   issuer,
		"jwks_uri":                 issuer + "/jwks",
		"home_jwks_uri":            issuer + "/jwks/home",
		"status_list_jwks_uri":     issuer + listKeysPath,
		"revocation_feed_endpoint": issuer + "/revocations",
	}
	r.change(func() { maps.Copy(metadata, r.metadata) })
	maps.DeleteFunc(metadata, func(_ string, value any) bool { return value == nil })
	json.NewEncoder(w).Encode(metadata)
}

func (r *region) serveKeys(keys ...*jose.JSONWebKey) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		var set jose.JSONWebKeySet
		for _, key := range keys {
			r.change(func() { set.Keys = append(set.Keys, key.Public()) })
		}
		json.NewEncoder(w).Encode(set)
	}
}

func (r *region) serveList(w http.ResponseWriter, _ *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var packed bytes.Buffer
	stream := zlib.NewWriter(&packed)
	stream.Write(r.array[:])
	stream.Close()
	now := r.clock.now().Unix()
	fmt.Fprint(w, sign(r.listKey, "statuslist+jwt", must(json.Marshal(map[string]any{
		"iss": r.url, "sub": r.url + listPath, "exp": now + 3000, "ttl": 60, "as_of": now,
		"status_list": map[string]any{"bits": 1, "lst": encode(packed.Bytes())},
	}))))
}

// revoke marks the index that all tokens have by default.
func (r *region) revoke() { r.change(func() { r.array[0] = 1 << 7 }) }

func (r *region) claims(changes map[string]any) map[string]any {
	now := r.clock.now().Unix()
	claims := map[string]any{
		"iss": r.url, "sub": "alice", "aud": testAudience, "client_id": "app", "iat": now, "exp": now + 3600,
		"jti": rand.Text(), "scope": "read", "roles": []string{"editor"},
		"status": map[string]any{"status_list": map[string]any{"idx": 7, "uri": r.url + listPath}},
	}
	maps.Copy(claims, changes)
	return claims
}

func (r *region) token(changes map[string]any) string {
	return r.signToken(must(json.Marshal(r.claims(changes))))
}

// standInToken returns a token as a stand-in issues it, but with a longer life.
func (r *region) standInToken(key jose.JSONWebKey) string {
	claims := r.claims(map[string]any{"exq_home": "eu"})
	delete(claims, "status")
	return sign(key, "at+jwt", must(json.Marshal(claims)))
}

// failOver answers as the region's balancer does while a stand-in serves with this key.
func (r *region) failOver(key jose.JSONWebKey) {
	r.handle("/jwks", r.serveKeys(&r.tokenKey, &key))
	r.handle("/jwks/home", answerWith(http.StatusServiceUnavailable))
	r.handle(listPath, answerWith(http.StatusGone))
}

func (r *region) signToken(payload []byte) (text string) {
	r.change(func() { text = sign(r.tokenKey, "at+jwt", payload) })
	return text
}

// verifier returns one whose limits a slow machine does not reach, and its log.
func (r *region) verifier(config Config) (*Verifier, *logBuffer) {
	log := &logBuffer{}
	config.Issuer = r.url
	config.Audience = testAudience
	config.Logger = slog.New(slog.NewTextHandler(log, nil))
	v := must(New(config))
	v.now = r.clock.now
	v.limits = limits{
		request: time.Hour, document: time.Hour, feedSilence: time.Hour,
		feedPause: time.Millisecond, feedPauseMax: time.Millisecond,
	}
	return v, log
}

type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *logBuffer) has(part string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), part)
}

func newKey() jose.JSONWebKey {
	return jose.JSONWebKey{Key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), KeyID: rand.Text(), Algorithm: "ES256"}
}

func sign(key jose.JSONWebKey, typ jose.ContentType, payload []byte) string {
	options := (&jose.SignerOptions{EmbedJWK: typ == "dpop+jwt"}).WithType(typ)
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, options))
	return must(must(signer.Sign(payload)).CompactSerialize())
}

func answerWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
}

func staySilent(_ http.ResponseWriter, request *http.Request) { <-request.Context().Done() }

const accepted Reason = "accepted"

func reasonOf(err error) Reason {
	var refusal *Refusal
	if errors.As(err, &refusal) {
		return refusal.Reason
	}
	if err != nil {
		return Reason(err.Error())
	}
	return accepted
}

func ask(ctx context.Context, v *Verifier, token string) Reason {
	_, err := v.VerifyCredentials(ctx, Credentials{Authorization: "Bearer " + token})
	return reasonOf(err)
}

func wantReason(t *testing.T, v *Verifier, token string, want Reason) {
	t.Helper()
	if got := ask(t.Context(), v, token); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("it did not happen that %s", what)
		}
	}
}

// settle waits until no fetch is in progress.
func settle(t *testing.T, v *Verifier) {
	t.Helper()
	eventually(t, "all fetches end", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		for _, last := range v.renewals {
			if last.next.IsZero() {
				return false
			}
		}
		return true
	})
}

// run runs the verifier until the test ends.
func run(t *testing.T, v *Verifier) {
	ended := make(chan error)
	go func() { ended <- v.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("Run has returned %v", err)
		}
	})
}

// concurrently calls the function in many goroutines, and returns when all have ended.
func concurrently(count int, call func(number int)) {
	var calls sync.WaitGroup
	for number := range count {
		calls.Add(1)
		go func() {
			defer calls.Done()
			call(number)
		}()
	}
	calls.Wait()
}
