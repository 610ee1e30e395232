package main

import (
	"bytes"
	"compress/zlib"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	audience = "https://orders.eu.example"
	listPath = "/statuslists/5d1c0a7e93b4f268"
	listSize = 1 << 20
)

// A region serves what verifiers fetch, on loopback. The libraries' test regions do not fit: other verifiers cannot
// reach them, and the tokens would differ between the languages.
type region struct {
	server    *httptest.Server
	tokenKeys map[string]jose.JSONWebKey
	listKey   jose.JSONWebKey
	issued    atomic.Int64
	fetches   atomic.Int64
}

func startRegion() *region {
	r := &region{
		tokenKeys: map[string]jose.JSONWebKey{
			"ES256": newKey("ES256", must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))),
			"RS256": newKey("RS256", must(rsa.GenerateKey(rand.Reader, 2048))),
		},
		listKey: newKey("ES256", must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))),
	}
	r.server = httptest.NewUnstartedServer(r)
	r.server.Start()
	return r
}

func newKey(algorithm string, private any) jose.JSONWebKey {
	key := jose.JSONWebKey{Key: private, Algorithm: algorithm, Use: "sig"}
	key.KeyID = base64.RawURLEncoding.EncodeToString(must(key.Thumbprint(crypto.SHA256)))
	return key
}

func (r *region) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.fetches.Add(1)
	issuer := r.server.URL
	w.Header().Set("Content-Type", "application/json")
	switch request.URL.Path {
	case "/.well-known/openid-configuration":
		w.Write(must(json.Marshal(map[string]string{
			"issuer":               issuer,
			"jwks_uri":             issuer + "/jwks",
			"status_list_jwks_uri": issuer + "/jwks/status-lists",
		})))
	case "/jwks":
		w.Write(keySet(r.tokenKeys["ES256"], r.tokenKeys["RS256"]))
	case "/jwks/status-lists":
		w.Write(keySet(r.listKey))
	case listPath:
		w.Header().Set("Content-Type", "application/statuslist+jwt")
		w.Write([]byte(r.statusList()))
	default:
		http.NotFound(w, request)
	}
}

func keySet(keys ...jose.JSONWebKey) []byte {
	var set jose.JSONWebKeySet
	for _, key := range keys {
		set.Keys = append(set.Keys, key.Public())
	}
	return must(json.Marshal(set))
}

func (r *region) statusList() string {
	// Writes to a buffer do not fail.
	var packed bytes.Buffer
	stream := zlib.NewWriter(&packed)
	stream.Write(make([]byte, listSize/8))
	stream.Close()
	now := time.Now().Unix()
	return sign(r.listKey, "statuslist+jwt", map[string]any{
		"iss":         r.server.URL,
		"sub":         r.server.URL + listPath,
		"iat":         now,
		"exp":         now + 300,
		"ttl":         60,
		"as_of":       now,
		"status_list": map[string]any{"bits": 1, "lst": base64.RawURLEncoding.EncodeToString(packed.Bytes())},
	})
}

// issue returns tokens that differ from all earlier ones, because each has its own index in the status list.
func (r *region) issue(algorithm string, count int) []string {
	tokens := make([]string, count)
	cores := runtime.NumCPU()
	var signers sync.WaitGroup
	for core := range cores {
		signers.Go(func() {
			for i := core; i < count; i += cores {
				tokens[i] = sign(r.tokenKeys[algorithm], "at+jwt", r.newClaims())
			}
		})
	}
	signers.Wait()
	return tokens
}

// newClaims returns the claims of a person's token, as federation/exchange/src/token/payload.rs writes them.
func (r *region) newClaims() map[string]any {
	now := time.Now().Unix()
	entry := map[string]any{"idx": r.issued.Add(1), "uri": r.server.URL + listPath}
	return map[string]any{
		"iss":       r.server.URL,
		"sub":       randomText(43),
		"aud":       audience,
		"client_id": "orders-gateway",
		"iat":       now,
		// The longest lifetime, because all tokens are signed before the first round.
		"exp":       now + 3600,
		"jti":       randomText(22),
		"auth_time": now - 60,
		"scope":     "orders:read orders:write",
		"roles":     []string{"customer"},
		"status":    map[string]any{"status_list": entry},
		// One sealed block of 209 bytes, which only the region reads.
		"exq": []string{randomText(279)},
	}
}

func randomText(length int) string {
	data := make([]byte, length)
	rand.Read(data)
	return base64.RawURLEncoding.EncodeToString(data)[:length]
}

func sign(key jose.JSONWebKey, typ string, claims map[string]any) string {
	options := (&jose.SignerOptions{}).WithType(jose.ContentType(typ))
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(key.Algorithm), Key: key}, options))
	return must(must(signer.Sign(must(json.Marshal(claims)))).CompactSerialize())
}

// must is for calls that no option and no input can make fail.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
