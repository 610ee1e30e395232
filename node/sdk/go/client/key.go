package client

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const assertionLifetime = time.Minute

// A signer signs client assertions or proofs of possession. It is a function so that fmt cannot print the key.
type signer func(claims map[string]any) (string, error)

func newSigner(key *jose.JSONWebKey, options *jose.SignerOptions) (signer, error) {
	if _, isShared := key.Key.([]byte); isShared || key.Key == nil || key.IsPublic() {
		return nil, errors.New("expected a private key, not a public or symmetric one")
	}
	inner, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(key.Algorithm), Key: key}, options)
	if _, mayBeRemote := key.Key.(jose.OpaqueSigner); err == nil && !mayBeRemote {
		// A curve that does not fit the algorithm shows only in a signature.
		_, err = inner.Sign([]byte("{}"))
	}
	if err != nil {
		return nil, fmt.Errorf("its Algorithm is %q, expected one that fits the key, such as ES256 for P-256: %w",
			key.Algorithm, err)
	}
	return func(claims map[string]any) (string, error) {
		claims["jti"] = rand.Text()
		payload, err := json.Marshal(claims)
		if err != nil {
			return "", errorf(nil, "the claims cannot be encoded: %w", err)
		}
		signed, err := inner.Sign(payload)
		if err != nil {
			return "", errorf(nil, "the client's key does not sign: %w", err)
		}
		return signed.CompactSerialize()
	}, nil
}

// assertion returns a client assertion (RFC 7523). Only this issuer accepts it, and only once.
func (s signer) assertion(clientID, issuer string, now time.Time) (string, error) {
	return s(map[string]any{
		"iss": clientID,
		"sub": clientID,
		"aud": issuer,
		"iat": now.Unix(),
		"exp": now.Add(assertionLifetime).Unix(),
	})
}

// proof returns a proof of possession for one request (RFC 9449). The nonce and the access token may be empty.
func (s signer) proof(method, target, nonce, accessToken string, now time.Time) (string, error) {
	claims := map[string]any{"htm": method, "htu": target, "iat": now.Unix()}
	if nonce != "" {
		claims["nonce"] = nonce
	}
	if accessToken != "" {
		hash := sha256.Sum256([]byte(accessToken))
		claims["ath"] = base64.RawURLEncoding.EncodeToString(hash[:])
	}
	return s(claims)
}
