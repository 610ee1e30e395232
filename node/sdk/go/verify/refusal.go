package verify

import (
	"net/http"
	"strings"
	"time"
)

// A Reason says why a request is refused. The libraries of all languages have the same values, which suit as labels
// of metrics.
type Reason string

// The reasons of a [Refusal]. Its status is 401 unless noted.
const (
	ReasonMissing       Reason = "missing"        // The request has no access token.
	ReasonOpaque        Reason = "opaque"         // Only the region's /introspect can verify the token.
	ReasonMalformed     Reason = "malformed"      // The text is not a token, or lacks a claim.
	ReasonWrongType     Reason = "wrong_type"     // The token is not an access token of the configured type.
	ReasonIssuer        Reason = "issuer"         // The token is from another issuer.
	ReasonKeyUnknown    Reason = "key_unknown"    // The issuer does not publish the token's key.
	ReasonSignature     Reason = "signature"      // The signature is invalid.
	ReasonAudience      Reason = "audience"       // The token is for another service.
	ReasonExpired       Reason = "expired"        // The token has expired.
	ReasonNotYetValid   Reason = "not_yet_valid"  // The token begins more than a minute from now.
	ReasonBinding       Reason = "binding"        // The claim cnf does not fit the request's scheme, or is unknown.
	ReasonCertificate   Reason = "certificate"    // The token is bound to a certificate that the request does not show.
	ReasonProofMissing  Reason = "proof_missing"  // The token is bound to a key, and the request has no proof.
	ReasonProofInvalid  Reason = "proof_invalid"  // The proof does not fit the token or the request.
	ReasonProofReplayed Reason = "proof_replayed" // The proof was used before.
	ReasonScope         Reason = "scope"          // 403: The token lacks a scope.
	ReasonRevoked       Reason = "revoked"        // The token is revoked.
	ReasonStale         Reason = "stale"          // Revocations of the token are unknown for too long, and only a new one helps.
	ReasonUnknown       Reason = "unknown"        // 503: Revocations are not known up to now.
	ReasonUnavailable   Reason = "unavailable"    // 503: A document that the decision needs could not be fetched.
)

const (
	schemeBearer = "Bearer"
	schemeDPoP   = "DPoP"

	// The errors of a challenge (RFC 6750 section 3.1, RFC 9449 section 7.1).
	invalidToken = "invalid_token"
	invalidProof = "invalid_dpop_proof"

	retryAfterSeconds = "5"
	proofAlgorithms   = "ES256 ES384 ES512 EdDSA PS256 PS384 PS512 RS256 RS384 RS512"
)

var refusals = map[Reason]struct {
	status            int
	code, description string
}{
	ReasonMissing:       {401, "", "the request has no access token"},
	ReasonOpaque:        {401, invalidToken, "an opaque token can only be verified by introspection"},
	ReasonMalformed:     {401, invalidToken, "the token is malformed"},
	ReasonWrongType:     {401, invalidToken, "the token is of another type"},
	ReasonIssuer:        {401, invalidToken, "the token is from another issuer"},
	ReasonKeyUnknown:    {401, invalidToken, "the issuer does not publish the token's key"},
	ReasonSignature:     {401, invalidToken, "the signature is invalid"},
	ReasonAudience:      {401, invalidToken, "the token is for another service"},
	ReasonExpired:       {401, invalidToken, "the token has expired"},
	ReasonNotYetValid:   {401, invalidToken, "the token is not valid yet: compare the clocks"},
	ReasonBinding:       {401, invalidToken, "the token's `cnf` does not fit the request"},
	ReasonCertificate:   {401, invalidToken, "the token is bound to another certificate"},
	ReasonProofMissing:  {401, invalidProof, "the token needs one proof of its key"},
	ReasonProofInvalid:  {401, invalidProof, "the proof is invalid"},
	ReasonProofReplayed: {401, invalidProof, "the proof was used before"},
	ReasonScope:         {403, "insufficient_scope", "the token lacks a scope"},
	ReasonRevoked:       {401, invalidToken, "the token is revoked"},
	ReasonStale:         {401, invalidToken, "the token's status can no longer be checked: get a new token"},
	ReasonUnknown:       {503, "", "revocations are not known up to now"},
	ReasonUnavailable:   {503, "", "the issuer's keys or its status list are not available"},
}

// A Refusal is the error for a request that must not be served. It contains nothing of the token, so it may be logged
// and shown to the caller. As an [http.Handler], it writes the answer.
type Refusal struct {
	Reason Reason
	// Since is set for [ReasonUnknown]: no revocation before this time is missing. It is zero if the region has not
	// named such a time.
	Since time.Time

	detail string
	scheme string
	scopes []string
	cause  error
	// due is a document that could change the answer.
	due document
}

func refuse(reason Reason) *Refusal { return &Refusal{Reason: reason} }

func unavailable(due document) *Refusal { return &Refusal{Reason: ReasonUnavailable, due: due} }

// Error returns the description that the challenge has too.
func (r *Refusal) Error() string {
	if r.detail != "" {
		return refusals[r.Reason].description + ": " + r.detail
	}
	return refusals[r.Reason].description
}

// Unwrap returns the context's error if the context ended while the request waited for a document, and otherwise nil.
func (r *Refusal) Unwrap() error { return r.cause }

// StatusCode returns 401, 403 or 503.
func (r *Refusal) StatusCode() int {
	if known, ok := refusals[r.Reason]; ok {
		return known.status
	}
	return http.StatusUnauthorized
}

var quotedString = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// Header returns Retry-After for the status 503, and otherwise WWW-Authenticate (RFC 6750 section 3).
func (r *Refusal) Header() http.Header {
	header := http.Header{}
	if r.StatusCode() == http.StatusServiceUnavailable {
		header.Set("Retry-After", retryAfterSeconds)
		return header
	}
	var parameters []string
	add := func(name, value string) { parameters = append(parameters, name+`="`+quotedString.Replace(value)+`"`) }
	code := refusals[r.Reason].code
	if code != "" {
		add("error", code)
		add("error_description", r.Error())
	}
	if len(r.scopes) > 0 {
		add("scope", strings.Join(r.scopes, " "))
	}
	scheme := schemeBearer
	if code == invalidProof || r.scheme == schemeDPoP {
		scheme = schemeDPoP
		add("algs", proofAlgorithms)
	}
	header.Set("WWW-Authenticate", strings.TrimSpace(scheme+" "+strings.Join(parameters, ", ")))
	return header
}

// ServeHTTP answers with the status and the header, and without a body.
func (r *Refusal) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	for name, values := range r.Header() {
		w.Header()[name] = values
	}
	w.WriteHeader(r.StatusCode())
}
