package verify

import (
	"crypto"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
)

var edwardsKey = jose.JSONWebKey{
	Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), KeyID: "k", Algorithm: "EdDSA",
}

// signAsWritten signs a header that go-jose would not write.
func signAsWritten(header string, payload []byte) string {
	signed := encode([]byte(header)) + "." + encode(payload)
	return signed + "." + encode(ed25519.Sign(edwardsKey.Key.(ed25519.PrivateKey), []byte(signed)))
}

func TestATokenHasOneSpelling(t *testing.T) {
	home := newRegion(t, &clock{})
	home.handle("/jwks", home.serveKeys(&edwardsKey))
	v, _ := home.verifier(Config{})
	// With these lengths, the last character of each part has four bits that encode nothing.
	pad := func(text string) string { return text + strings.Repeat(" ", (4-len(text)%3)%3) }
	payload := pad(string(must(json.Marshal(home.claims(nil)))))
	token := signAsWritten(pad(`{"alg":"EdDSA","kid":"k","typ":"at+jwt"}`), []byte(payload))
	wantReason(t, v, token, accepted)
	for index, part := range strings.Split(token, ".") {
		last := len(part) - 1
		for name, changed := range map[string]string{
			"unused bits":     part[:last] + string(part[last]+1),
			"line feed":       part[:last] + "\n" + part[last:],
			"carriage return": part[:last] + "\r" + part[last:],
		} {
			if got := ask(t.Context(), v, strings.Replace(token, part, changed, 1)); got != ReasonMalformed {
				t.Errorf("%s in part %d: got %s, want malformed", name, index, got)
			}
		}
	}
}

func TestHeadersAreReadExactly(t *testing.T) {
	home := newRegion(t, &clock{})
	home.handle("/jwks", home.serveKeys(&edwardsKey))
	v, _ := home.verifier(Config{})
	for member, want := range map[string]Reason{
		`"x":null`:    accepted,
		`"crit":null`: ReasonMalformed,
		`"b64":null`:  ReasonMalformed,
		`"kid":"k"`:   ReasonMalformed,
		`"x":"` + strings.Repeat("x", headerBytesMax) + `"`: ReasonMalformed,
	} {
		token := signAsWritten(`{"alg":"EdDSA","kid":"k","typ":"at+jwt",`+member+`}`, must(json.Marshal(home.claims(nil))))
		if got := ask(t.Context(), v, token); got != want {
			t.Errorf("%.20s: got %s, want %s", member, got, want)
		}
	}
}

func TestTheKeyOfAProofHasNoPrivateMember(t *testing.T) {
	target := proofTarget{
		method: "GET", url: testAudience, thumbprint: encode(must(edwardsKey.Thumbprint(crypto.SHA256))),
		token: sha256.Sum256(nil),
	}
	payload := fmt.Appendf(nil, `{"htm":"GET","htu":%q,"ath":%q,"iat":7,"jti":"j"}`, target.url, encode(target.token[:]))
	public := string(must(json.Marshal(edwardsKey.Public())))
	for _, name := range append([]string{"other"}, privateMembers...) {
		header := fmt.Sprintf(`{"alg":"EdDSA","typ":"dpop+jwt","jwk":{%q:null,%s}`, name, public[1:])
		if _, refusal := checkProof(signAsWritten(header, payload), target, 7); (refusal == nil) != (name == "other") {
			t.Errorf("%s: the refusal is %v", name, refusal)
		}
	}
}
