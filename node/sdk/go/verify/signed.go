package verify

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"encoding/base64"
	"errors"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

const (
	// headerBytesMax bounds the encoded header. go-jose parses its keys and certificates before anything is verified.
	headerBytesMax = 2048
	rsaBitsMin     = 2048
	// The sender of a proof chooses its key, and with it the cost of the verification.
	rsaBitsMax = 8192
	// algorithmEd25519 is the fully specified name of EdDSA (RFC 9864).
	algorithmEd25519 = "Ed25519"
)

var (
	asymmetricAlgorithms = []jose.SignatureAlgorithm{
		jose.ES256, jose.ES384, jose.ES512, jose.EdDSA, algorithmEd25519,
		jose.PS256, jose.PS384, jose.PS512, jose.RS256, jose.RS384, jose.RS512,
	}
	// The others are read only so that the refusal can name the signature. They never verify.
	readableAlgorithms = slices.Concat(
		asymmetricAlgorithms, []jose.SignatureAlgorithm{"none", jose.HS256, jose.HS384, jose.HS512},
	)

	strictBase64 = base64.RawURLEncoding.Strict()

	// go-jose's own errors can quote their input.
	errNotJWS = errors.New("not a compact JWS of a JSON object")
)

// signedText is a compact JWS. Its content is not verified until isSignedWith returns true.
type signedText struct {
	jws    *jose.JSONWebSignature
	header *jose.Header
	// parameters is the header as it is written. go-jose omits members that are null.
	parameters object
	payload    []byte
	claims     object
}

func parseSigned(text string, bytesMax int) (*signedText, error) {
	encodedHeader, _, _ := strings.Cut(text, ".")
	if len(text) > bytesMax || len(encodedHeader) > headerBytesMax {
		return nil, errNotJWS
	}
	parts, ok := decodeParts(text)
	if !ok {
		return nil, errNotJWS
	}
	parameters, err := parseObject(parts[0])
	// No critical extension is supported. go-jose would honour b64 (RFC 7797).
	if err != nil || parameters.has("crit") || parameters.has("b64") {
		return nil, errNotJWS
	}
	jws, err := jose.ParseSignedCompact(text, readableAlgorithms)
	if err != nil {
		return nil, errNotJWS
	}
	signed := &signedText{jws: jws, header: &jws.Signatures[0].Protected, parameters: parameters, payload: parts[1]}
	if signed.claims, err = parseObject(signed.payload); err != nil {
		return nil, errNotJWS
	}
	return signed, nil
}

// decodeParts accepts only the one spelling of each part (RFC 7515 section 2), so that a token has one text. Services
// may keep or compare tokens by that text.
func decodeParts(text string) (parts [3][]byte, ok bool) {
	encoded := strings.SplitN(text, ".", len(parts))
	if len(encoded) != len(parts) || strings.ContainsAny(text, "\r\n") {
		return parts, false
	}
	for index := range parts {
		var err error
		if parts[index], err = strictBase64.DecodeString(encoded[index]); err != nil {
			return parts, false
		}
	}
	return parts, true
}

// typ returns the type in the form that RFC 7515 section 4.1.9 compares.
func (s *signedText) typ() string { return normalType(s.parameters.text("typ")) }

func normalType(typ string) string { return strings.TrimPrefix(strings.ToLower(typ), "application/") }

func (s *signedText) isSignedWith(key any) bool {
	if !slices.Contains(asymmetricAlgorithms, jose.SignatureAlgorithm(s.header.Algorithm)) {
		return false
	}
	if edwards, ok := key.(ed25519.PublicKey); ok && s.header.Algorithm == algorithmEd25519 {
		key = ed25519Verifier(edwards)
	}
	_, err := s.jws.Verify(key)
	return err == nil
}

// ed25519Verifier is a [jose.OpaqueVerifier]. go-jose knows the algorithm only by its older name.
type ed25519Verifier ed25519.PublicKey

func (key ed25519Verifier) VerifyPayload(payload, signature []byte, _ jose.SignatureAlgorithm) error {
	if !ed25519.Verify(ed25519.PublicKey(key), payload, signature) {
		return jose.ErrCryptoFailure
	}
	return nil
}

func modernAlgorithm(name string) string {
	if name == string(jose.EdDSA) {
		return algorithmEd25519
	}
	return name
}

func isAcceptablePublicKey(key any) bool {
	switch key := key.(type) {
	case *ecdsa.PublicKey:
		return true
	case ed25519.PublicKey:
		return len(key) == ed25519.PublicKeySize
	case *rsa.PublicKey:
		return rsaBitsMin <= key.N.BitLen() && key.N.BitLen() <= rsaBitsMax
	}
	return false
}
