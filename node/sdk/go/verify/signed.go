package verify

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json"
)

const (
	rsaBitsMin = 2048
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

	// The parsers' own errors can quote their input.
	errNotJWS    = errors.New("not a compact JWS of a JSON object")
	errNotObject = errors.New("not a JSON object with unique names")
)

// An object is a JSON object. Its methods return zero values for members that are missing or have another type.
type object map[string]any

// parseObject reads JSON that all programs read alike (RFC 7493 section 2).
//
// It does not use encoding/json, which takes "EXP" for "exp" in a struct, and lets the last of two members win.
func parseObject(text []byte) (object, error) {
	var value any
	if !utf8.Valid(text) || json.Unmarshal(text, &value) != nil || hasLoneSurrogate(text) {
		return nil, errNotObject
	}
	members, ok := value.(map[string]any)
	if !ok {
		return nil, errNotObject
	}
	return members, nil
}

// hasLoneSurrogate reports whether JSON has an escape that is no character. The decoder turns each into U+FFFD, so
// different subjects would become one.
func hasLoneSurrogate(text []byte) bool {
	for {
		at := bytes.IndexByte(text, '\\')
		if at < 0 || at+2 > len(text) {
			return false
		}
		text = text[at:]
		switch first := escapedUnit(text); {
		case !utf16.IsSurrogate(first):
			text = text[2:]
		case utf16.DecodeRune(first, escapedUnit(text[6:])) == unicode.ReplacementChar:
			return true
		default:
			text = text[12:]
		}
	}
}

// escapedUnit returns the code unit of \uXXXX at the start of the text, or 0.
func escapedUnit(text []byte) rune {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0
	}
	unit, _ := strconv.ParseUint(string(text[2:6]), 16, 16) // It is 0 for other characters.
	return rune(unit)
}

func (o object) has(name string) bool {
	_, ok := o[name]
	return ok
}

func (o object) text(name string) string {
	text, _ := o[name].(string)
	return text
}

func (o object) object(name string) object {
	members, _ := o[name].(map[string]any)
	return members
}

// texts returns the strings of an array.
func (o object) texts(name string) []string {
	var texts []string
	elements, _ := o[name].([]any)
	for _, element := range elements {
		if text, ok := element.(string); ok {
			texts = append(texts, text)
		}
	}
	return texts
}

// number also knows the types in which other libraries hand claims to [Verifier.Status].
func (o object) number(name string) (float64, bool) {
	switch number := o[name].(type) {
	case float64:
		return number, !math.IsNaN(number)
	case int:
		return float64(number), true
	case int64:
		return float64(number), true
	case interface{ Float64() (float64, error) }:
		value, err := number.Float64()
		return value, err == nil && !math.IsNaN(value)
	}
	return 0, false
}

// seconds returns a time or a duration, limited so that sums of a few cannot overflow.
func (o object) seconds(name string) (int64, bool) {
	const limit = 1 << 53
	number, ok := o.number(name)
	return int64(max(-limit, min(number, limit))), ok
}

// index returns a whole number below size that is not negative.
func (o object) index(name string, size int) (int, bool) {
	number, ok := o.number(name)
	if !ok || number < 0 || number >= float64(size) || number != math.Trunc(number) {
		return 0, false
	}
	return int(number), true
}

// signedText is a compact JWS. Its content is not verified until isSignedWith returns true.
type signedText struct {
	jws     *jose.JSONWebSignature
	header  *jose.Header
	payload []byte
	claims  object
}

func parseSigned(text string, bytesMax int) (*signedText, error) {
	if len(text) > bytesMax {
		return nil, errNotJWS
	}
	jws, err := jose.ParseSignedCompact(text, readableAlgorithms)
	if err != nil {
		return nil, errNotJWS
	}
	signed := &signedText{jws: jws, header: &jws.Signatures[0].Protected, payload: jws.UnsafePayloadWithoutVerification()}
	// No critical extension is supported. go-jose would honour b64 (RFC 7797).
	if signed.header.ExtraHeaders["crit"] != nil || signed.header.ExtraHeaders["b64"] != nil {
		return nil, errNotJWS
	}
	if signed.claims, err = parseObject(signed.payload); err != nil {
		return nil, errNotJWS
	}
	return signed, nil
}

// typ returns the type in the form that RFC 7515 section 4.1.9 compares.
func (s *signedText) typ() string {
	typ, _ := s.header.ExtraHeaders[jose.HeaderType].(string)
	return normalType(typ)
}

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
