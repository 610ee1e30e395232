package verify

import (
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json"
)

var (
	publicMembers  = []string{"kty", "crv", "x", "y", "n", "e"}
	privateMembers = []string{"d", "p", "q", "dp", "dq", "qi", "oth", "k"}
)

// A publishedKey is a key of an issuer's set. It does not change.
type publishedKey struct {
	id        string
	algorithm string
	// material has the JWK's public members. It tells whether a later set has the same key.
	material string
	public   any
}

// signs reports whether the text has a valid signature by this key, with the algorithm that the issuer names for it.
func (k *publishedKey) signs(signed *signedText) bool {
	return modernAlgorithm(signed.header.Algorithm) == k.algorithm && signed.isSignedWith(k.public)
}

// A keySet has keys by their id. It does not change.
type keySet map[string]*publishedKey

func (s keySet) contains(key *publishedKey) bool {
	found := s[key.id]
	return found != nil && found.algorithm == key.algorithm && found.material == key.material
}

// parseKeySet reads a JWK set, and ignores keys that cannot verify signatures (RFC 7517 section 5).
func parseKeySet(text []byte) (keySet, error) {
	document, err := parseObject(text)
	if err != nil {
		return nil, fmt.Errorf("the key set is %w", err)
	}
	keys := keySet{}
	elements, _ := document["keys"].([]any)
	for _, element := range elements {
		jwk, _ := element.(map[string]any)
		if key := readKey(jwk); key != nil {
			keys[key.id] = key
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("the key set has no public key with `kid` and `alg` that can verify a signature")
	}
	return keys, nil
}

func readKey(jwk object) *publishedKey {
	isForSignatures := !jwk.has("use") || jwk.text("use") == "sig"
	if !isForSignatures || jwk.text("kid") == "" || jwk.text("alg") == "" || slices.ContainsFunc(privateMembers, jwk.has) {
		return nil
	}
	// Other members have no effect here, so a certificate in x5c that Go cannot parse must not cost the key.
	members := map[string]string{}
	for _, name := range publicMembers {
		if text := jwk.text(name); text != "" {
			members[name] = text
		}
	}
	var parsed jose.JSONWebKey
	material, err := json.Marshal(members)
	if err != nil || parsed.UnmarshalJSON(material) != nil || !isAcceptablePublicKey(parsed.Key) {
		return nil
	}
	return &publishedKey{
		id:        jwk.text("kid"),
		algorithm: modernAlgorithm(jwk.text("alg")),
		material:  string(material),
		public:    parsed.Key,
	}
}
