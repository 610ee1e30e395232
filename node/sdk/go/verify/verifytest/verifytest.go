// Package verifytest provides a region for the tests of a service, without a process and without a network.
package verifytest

import (
	"bytes"
	"cmp"
	"compress/zlib"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"exequatur.example/sdk/internal/testhook"
	"exequatur.example/sdk/verify"
)

const listSize = 1 << 20

// Config describes a [Region]. The zero value is usable.
type Config struct {
	// Issuer is https://region.test by default.
	Issuer string
	// Audience is https://service.test by default.
	Audience string
	// Seed determines keys, token ids and indexes. Anybody can compute the keys from it.
	Seed uint64
}

// A Region issues tokens that only its own verifiers accept. It is safe for concurrent use.
type Region struct {
	issuer, audience  string
	seed              [sha256.Size]byte
	tokenKey, listKey jose.JSONWebKey
	list              string

	mu          sync.Mutex
	indexes     map[string]int
	array       [listSize / 8]byte
	cutOffSince time.Time
	verifiers   []*verify.Verifier
}

// NewRegion returns a region that is connected and has revoked nothing.
func NewRegion(config Config) *Region {
	r := &Region{
		issuer:   cmp.Or(config.Issuer, "https://region.test"),
		audience: cmp.Or(config.Audience, "https://service.test"),
		indexes:  map[string]int{},
	}
	r.seed = sha256.Sum256(fmt.Appendf(nil, "%s %d", r.issuer, config.Seed))
	r.tokenKey = r.newKey("tokens")
	r.listKey = r.newKey("lists")
	r.list = fmt.Sprintf("%s/statuslists/%x", r.issuer, r.seed[:8])
	return r
}

// Verifier returns a verifier that reads this region's documents, and learns of its revocations at once.
//
// The config can be that of the service in production: Issuer, Audience, Feed and HTTPClient are replaced.
func (r *Region) Verifier(config verify.Config) (*verify.Verifier, error) {
	config.Issuer = r.issuer
	config.Audience = r.audience
	config.Feed = nil
	config.HTTPClient = &http.Client{Transport: transport{r}}
	verifier, err := verify.New(config)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.verifiers = append(r.verifiers, verifier)
	return verifier, nil
}

// Token describes an access token. The zero value is a valid token without scopes.
type Token struct {
	// Subject is "alice" by default.
	Subject string
	Scopes  []string
	// Lifetime is five minutes by default. A token with a negative one has expired.
	Lifetime time.Duration
	// Type is the typ of the header, "at+jwt" by default.
	Type string
	// Claims are added, or replace those of the token. One that is nil is left out: a stand-in's token has no status.
	Claims map[string]any
}

// Issue returns an access token. It panics if encoding/json cannot encode the claims.
func (r *Region) Issue(token Token) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	number := len(r.indexes)
	// Indexes follow each other, so that a revocation never hits a second token.
	index := (int(binary.BigEndian.Uint16(r.seed[8:])) + number) % listSize
	id := r.derive(fmt.Sprint("token ", number))
	now := time.Now()
	claims := map[string]any{
		"iss":       r.issuer,
		"sub":       cmp.Or(token.Subject, "alice"),
		"aud":       r.audience,
		"client_id": "test-client",
		"iat":       now.Unix(),
		"exp":       now.Add(cmp.Or(token.Lifetime, 5*time.Minute)).Unix(),
		"jti":       encode(id[:16]),
		"scope":     strings.Join(token.Scopes, " "),
		"status":    map[string]any{"status_list": map[string]any{"idx": index, "uri": r.list}},
	}
	maps.Copy(claims, token.Claims)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	text := sign(r.tokenKey, cmp.Or(token.Type, "at+jwt"), claims)
	r.indexes[text] = index
	return text
}

// Revoke revokes a token. It fails if [Region.Issue] of this region has not returned the token.
func (r *Region) Revoke(token string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	index, ok := r.indexes[token]
	if !ok {
		return errors.New("verifytest: this region has not issued the token: pass a result of Issue, without a scheme")
	}
	r.array[index/8] |= 1 << (index % 8)
	r.tell("revoked", map[string]any{"list": r.list, "index": index})
	return nil
}

// CutOff cuts the region off from the other ones, as if that had happened some time ago. If that is longer than
// [verify.Config.MaxStaleness] (150 s by default), revocations are unknown.
func (r *Region) CutOff(ago time.Duration) { r.setCutOff(time.Now().Add(-ago)) }

// Reconnect ends [Region.CutOff].
func (r *Region) Reconnect() { r.setCutOff(time.Time{}) }

func (r *Region) setCutOff(since time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cutOffSince = since
	r.tell("reset", nil)
}

func (r *Region) tell(event string, data map[string]any) {
	for _, verifier := range r.verifiers {
		testhook.TakeEvent(verifier, event, data)
	}
}

// transport answers in place of the network.
type transport struct{ region *Region }

func (t transport) RoundTrip(request *http.Request) (*http.Response, error) {
	r := t.region
	answer := httptest.NewRecorder()
	switch request.URL.String() {
	case r.issuer + "/.well-known/openid-configuration":
		answer.Write(marshal(map[string]string{
			"issuer":               r.issuer,
			"jwks_uri":             r.issuer + "/jwks",
			"home_jwks_uri":        r.issuer + "/jwks/home",
			"status_list_jwks_uri": r.issuer + "/jwks/status-lists",
		}))
	case r.issuer + "/jwks", r.issuer + "/jwks/home":
		answer.Write(marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{r.tokenKey.Public()}}))
	case r.issuer + "/jwks/status-lists":
		answer.Write(marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{r.listKey.Public()}}))
	case r.list:
		answer.WriteString(r.statusList())
	default:
		answer.WriteHeader(http.StatusNotFound)
	}
	return answer.Result(), nil
}

func (r *Region) statusList() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Writes to a buffer do not fail.
	var packed bytes.Buffer
	stream := zlib.NewWriter(&packed)
	stream.Write(r.array[:])
	stream.Close()
	now := time.Now()
	return sign(r.listKey, "statuslist+jwt", map[string]any{
		"iss":         r.issuer,
		"sub":         r.list,
		"iat":         now.Unix(),
		"exp":         now.Unix() + 300,
		"ttl":         60,
		"as_of":       cmp.Or(r.cutOffSince, now).Unix(),
		"status_list": map[string]any{"bits": 1, "lst": encode(packed.Bytes())},
	})
}

func (r *Region) derive(purpose string) [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%x %s", r.seed, purpose))
}

func (r *Region) newKey(purpose string) jose.JSONWebKey {
	seed := r.derive("key of " + purpose)
	id := r.derive("key id of " + purpose)
	return jose.JSONWebKey{Key: ed25519.NewKeyFromSeed(seed[:]), KeyID: encode(id[:]), Algorithm: "EdDSA", Use: "sig"}
}

func sign(key jose.JSONWebKey, typ string, claims map[string]any) string {
	options := (&jose.SignerOptions{}).WithType(jose.ContentType(typ))
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, options))
	return must(must(signer.Sign(marshal(claims))).CompactSerialize())
}

func marshal(value any) []byte { return must(json.Marshal(value)) }

func encode(data []byte) string { return base64.RawURLEncoding.EncodeToString(data) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(fmt.Errorf("verifytest: %w", err))
	}
	return value
}
