package verify

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-jose/go-jose/v4"
)

func TestNewRefusesAnInvalidConfig(t *testing.T) {
	for want, change := range map[string]func(*Config){
		`"" is not an HTTPS URL`:     func(c *Config) { c.Issuer = "" },
		"eu.example\" is not an":     func(c *Config) { c.Issuer = "http://eu.example" },
		`write "https://eu.example"`: func(c *Config) { c.Issuer += "/" },
		"Config.Audience":            func(c *Config) { c.Audience = "" },
		"Config.BaseURL":             func(c *Config) { c.BaseURL = "api.example" },
		"Config.MaxStaleness":        func(c *Config) { c.MaxStaleness = 150 },
		"Config.Feed":                func(c *Config) { c.Feed = &Feed{ClientID: "orders"} },
	} {
		config := Config{Issuer: "https://eu.example", Audience: testAudience}
		change(&config)
		if _, err := New(config); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %s", err, want)
		}
	}
}

func TestARefusalThatASettingMayCauseIsLoggedRarely(t *testing.T) {
	home := newRegion(t, &clock{})
	v, log := home.verifier(Config{})
	for round, seconds := range []int64{0, 599, 1} {
		home.clock.seconds.Add(seconds)
		wantReason(t, v, home.token(map[string]any{"iss": "https://foreign.example"}), ReasonIssuer)
		wantReason(t, v, home.token(map[string]any{"aud": "foreign"}), ReasonAudience)
		wantReason(t, v, sign(home.tokenKey, "foreign", []byte("{}")), ReasonWrongType)
		wantReason(t, v, home.token(map[string]any{"exp": 1}), ReasonExpired)
		settle(t, v)
		if got, want := strings.Count(log.text.String(), "was refused"), []int{3, 3, 6}[round]; got != want {
			t.Errorf("round %d: got %d hints, want %d", round, got, want)
		}
	}
	for _, want := range []string{"issuer expected=" + home.url, "audience expected=" + testAudience, "wrong_type expected=at+jwt"} {
		if !log.has(want) || log.has("foreign") {
			t.Errorf("got %s, want %s and nothing of a token", log.text.String(), want)
		}
	}
}

func TestClaimsAreReadExactly(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	with := func(changes map[string]any, members string) string {
		payload := must(json.Marshal(home.claims(changes)))
		return home.signToken(append(bytes.TrimSuffix(payload, []byte("}")), ","+members+"}"...))
	}
	for _, c := range []struct {
		changes map[string]any
		members string
		want    Reason
	}{
		{map[string]any{"exp": 1}, `"EXP":9999999999`, ReasonExpired},
		{map[string]any{"aud": "other"}, `"Aud":"` + testAudience + `"`, ReasonAudience},
		{map[string]any{"exp": 1}, `"exp":9999999999`, ReasonMalformed},
		{nil, `"\u0073ub":"bob"`, ReasonMalformed},
		{nil, `"x":[{"a":1,"a":2}]`, ReasonMalformed},
		{nil, `"cnf":null`, ReasonBinding},
		{nil, `"nbf":1e300`, ReasonNotYetValid},
		{nil, "\"x\":\"\xff\"", ReasonMalformed},
		{nil, `"x":"\udc00\ud800"`, ReasonMalformed},
		{nil, `"x":"\ud83d\ude00 \\ud800 \ufffd \\"`, accepted},
	} {
		if got := ask(t.Context(), v, with(c.changes, c.members)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.members, got, c.want)
		}
	}

	access := must(v.VerifyCredentials(t.Context(), Credentials{Authorization: "Bearer " + with(nil, `"Admin":true`)}))
	var claims struct {
		Admin   bool   `json:"admin"`
		Subject string `json:"sub"`
	}
	if err := access.Claims(&claims); err != nil || claims.Admin || claims.Subject != "alice" {
		t.Errorf("got %+v and %v", claims, err)
	}
}

func TestEd25519HasTwoNames(t *testing.T) {
	home := newRegion(t, &clock{})
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	home.handle("/jwks", home.serveKeys(&jose.JSONWebKey{Key: private, KeyID: "k", Algorithm: "EdDSA"}))
	v, _ := home.verifier(Config{})
	for _, name := range []string{"EdDSA", "Ed25519"} {
		header := fmt.Appendf(nil, `{"alg":%q,"kid":"k","typ":"at+jwt"}`, name)
		signed := encode(header) + "." + encode(must(json.Marshal(home.claims(nil))))
		wantReason(t, v, signed+"."+encode(ed25519.Sign(private, []byte(signed))), accepted)
		wantReason(t, v, signed+"."+encode(ed25519.Sign(private, nil)), ReasonSignature)
	}
}

func TestNothingSecretIsPrinted(t *testing.T) {
	home := newRegion(t, &clock{})
	config := Config{Feed: &Feed{"id", "hunter2"}}
	v, _ := home.verifier(config)
	shown := Credentials{Authorization: "Bearer " + home.token(nil)}
	access := must(v.VerifyCredentials(t.Context(), shown))
	var out bytes.Buffer
	for _, value := range []any{config, config.Feed, v, shown, access, *access} {
		fmt.Fprintf(&out, "%[1]v %+[1]v %#[1]v %[1]s", value)
		slog.New(slog.NewJSONHandler(&out, nil)).Info("", "value", value)
	}
	for _, secret := range []string{"hunter2", "alice", "eyJ"} {
		if strings.Contains(out.String(), secret) {
			t.Errorf("%s is in %s", secret, &out)
		}
	}
}

func TestAHandlerCannotChangeLaterRequests(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	shown := Credentials{Authorization: "Bearer " + home.token(nil)}
	first := must(v.VerifyCredentials(t.Context(), shown))
	first.Scopes[0] = "admin"
	first.Roles[0] = "admin"
	if second := must(v.VerifyCredentials(t.Context(), shown)); second.HasScope("admin") || second.Roles[0] != "editor" {
		t.Errorf("the second request has %v and %v", second.Scopes, second.Roles)
	}
}

func TestTheCacheOfTokensIsBounded(t *testing.T) {
	home := newRegion(t, &clock{})
	for kept, want := range map[int]int{-1: 0, 2: 2, 0: 5} {
		v, _ := home.verifier(Config{TokensKept: kept})
		for range 5 {
			wantReason(t, v, home.token(nil), accepted)
		}
		if got := len(v.service.tokens.tokens); got != want {
			t.Errorf("TokensKept %d keeps %d tokens, want %d", kept, got, want)
		}
	}
}

// boundRequests returns a function that makes requests with one bound token, each with a new proof for a path.
func boundRequests(home *region) func(target, proved string) *http.Request {
	key := newKey()
	token := home.token(map[string]any{"cnf": map[string]any{"jkt": encode(must(key.Thumbprint(crypto.SHA256)))}})
	hash := sha256.Sum256([]byte(token))
	return func(target, proved string) *http.Request {
		request := httptest.NewRequest(http.MethodGet, target, nil)
		request.Header.Set("Authorization", "DPoP "+token)
		request.Header.Set("DPoP", sign(key, "dpop+jwt", must(json.Marshal(map[string]any{
			"htm": "GET", "htu": "https://api.example" + proved, "ath": encode(hash[:]), "iat": home.clock.now().Unix(), "jti": rand.Text(),
		}))))
		return request
	}
}

func wantAnswer(t *testing.T, handler http.Handler, request *http.Request, status int, challenge string) {
	t.Helper()
	answer := httptest.NewRecorder()
	handler.ServeHTTP(answer, request)
	if got := answer.Header().Get("WWW-Authenticate"); answer.Code != status || !strings.Contains(got, challenge) {
		t.Errorf("got %d with %q, want %d with %q", answer.Code, got, status, challenge)
	}
}

func TestMiddlewareWithProofs(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	routes := http.NewServeMux()
	routes.Handle("/read", v.Require("read")(answerWith(http.StatusNoContent)))
	routes.Handle("/write", v.Require("write")(answerWith(http.StatusNoContent)))
	handler := http.StripPrefix("/v1", v.Require()(routes))
	bound := boundRequests(home)

	request := bound("/v1/read?full", "/v1/read")
	wantAnswer(t, handler, request, 204, "")
	wantAnswer(t, handler, request, 401, "used before")
	wantAnswer(t, handler, bound("https://evil.example/v1/read", "/v1/read"), 204, "")
	wantAnswer(t, handler, bound("/v1/read", "/read"), 401, "`htu`")
	wantAnswer(t, handler, bound("/v1/write", "/v1/write"), 403, `scope="write"`)
	for _, name := range []string{"Authorization", "DPoP"} {
		twice := bound("/v1/read", "/v1/read")
		twice.Header.Add(name, twice.Header.Get(name))
		wantAnswer(t, handler, twice, 401, "error=")
	}
}

func TestOneOfConcurrentRequestsUsesAProof(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	request := boundRequests(home)("/orders", "/orders")
	var uses atomic.Int32
	concurrently(16, func(int) {
		switch _, err := v.Verify(t.Context(), request); reasonOf(err) {
		case accepted:
			uses.Add(1)
		case ReasonProofReplayed:
		default:
			t.Error(err)
		}
	})
	if uses.Load() != 1 {
		t.Errorf("the proof was accepted %d times", uses.Load())
	}
}

func TestTheCertificateIsThatOfTheConnection(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	own := &x509.Certificate{Raw: []byte("own")}
	hash := sha256.Sum256(own.Raw)
	handler := v.Require()(answerWith(http.StatusNoContent))
	request := httptest.NewRequest(http.MethodGet, "/", nil)
	request.Header.Set("Authorization", "Bearer "+home.token(map[string]any{"cnf": map[string]any{"x5t#S256": encode(hash[:])}}))
	wantAnswer(t, handler, request, 401, "certificate")
	request.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{own}}
	wantAnswer(t, handler, request, 204, "")
	// Anybody can append a certificate to a chain.
	request.TLS.PeerCertificates = []*x509.Certificate{{Raw: []byte("other")}, own}
	wantAnswer(t, handler, request, 401, "certificate")
}

func TestRecheck(t *testing.T) {
	for want, change := range map[Reason]func(*region){
		accepted:          func(*region) {},
		ReasonRevoked:     (*region).revoke,
		ReasonExpired:     func(r *region) { r.clock.seconds.Add(600) },
		ReasonKeyUnknown:  func(r *region) { r.change(func() { r.tokenKey = newKey() }) },
		ReasonUnavailable: func(r *region) { r.handle("/jwks", nil) },
	} {
		home := newRegion(t, &clock{})
		v, _ := home.verifier(Config{})
		access := must(v.Verify(t.Context(), boundRequests(home)("/", "/")))
		change(home)
		home.clock.seconds.Add(3000)
		if got := reasonOf(v.Recheck(t.Context(), access)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		other, _ := home.verifier(Config{})
		if other.Recheck(t.Context(), access) == nil || v.Recheck(t.Context(), &Access{}) == nil {
			t.Error("an access that the verifier has not made is accepted")
		}
	}
}

func TestStatusWaitsForABetterList(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	claims := home.claims(nil)
	wantStatus := func(want Status) {
		t.Helper()
		if got, err := v.Status(t.Context(), claims); got != want || err != nil {
			t.Errorf("got %v and %v, want %v", got, err, want)
		}
		settle(t, v)
	}
	wantStatus(Status{State: StateValid})
	home.clock.seconds.Add(200)
	wantStatus(Status{State: StateValid})
	since := v.now()
	home.handle(listPath, nil)
	home.clock.seconds.Add(200)
	wantStatus(Status{State: StateUnknown, Since: since})
}

func TestDocumentsChangeUnderLoad(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{TokensKept: 2})
	revoked := home.token(nil)
	home.revoke()
	var valid []string
	for index := range 4 {
		status := map[string]any{"status_list": map[string]any{"idx": index, "uri": home.url + listPath}}
		valid = append(valid, home.token(map[string]any{"status": status}))
	}
	wantReason(t, v, valid[0], accepted)
	// One reset and one renewal of the keys in each round meet the requests at any point.
	for range 20 {
		home.clock.seconds.Add(120)
		concurrently(9, func(number int) {
			if number == 4 {
				v.service.home.takeEvent("reset", nil, v.now().Unix())
			}
			wantReason(t, v, valid[number%len(valid)], accepted)
			wantReason(t, v, revoked, ReasonRevoked)
			v.AsOf()
		})
		settle(t, v)
	}
}

func BenchmarkVerify(b *testing.B) {
	for name, kept := range map[string]int{"new token": -1, "known token": 1} {
		b.Run(name, func(b *testing.B) {
			home := newRegion(b, &clock{})
			v, _ := home.verifier(Config{TokensKept: kept})
			request := httptest.NewRequest(http.MethodGet, "/", nil)
			request.Header.Set("Authorization", "Bearer "+home.token(nil))
			must(v.Verify(b.Context(), request))
			b.ReportAllocs()
			for b.Loop() {
				must(v.Verify(b.Context(), request, "read"))
			}
		})
	}
}
