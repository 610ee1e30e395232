package verify

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// targetPattern matches the origin form and the absolute form of a request's target (RFC 9112 section 3.2).
var targetPattern = regexp.MustCompile(`^(?i:https?://[\w.~%:\[\]-]*)?(/[^?#]*)(?:\?[^#]*)?$`)

// pathOf returns the path by which a request is routed, or "" if that is in doubt.
func pathOf(target string) string {
	if parts := targetPattern.FindStringSubmatch(target); parts != nil {
		return parts[1]
	}
	return ""
}

// Verify returns who sends a request. Every error is a [*Refusal]: the token is not valid, or lacks one of the scopes.
//
// It waits at most two seconds for documents that are missing. If ctx ends earlier, the reason is [ReasonUnavailable],
// and the fetch goes on for other requests.
func (v *Verifier) Verify(ctx context.Context, r *http.Request, scopes ...string) (*Access, error) {
	return v.VerifyCredentials(ctx, v.credentialsOf(r), scopes...)
}

// Require returns middleware that passes only requests with a valid token that has all the scopes. The handler gets
// the caller from [FromContext]. Other requests get the answer of their [Refusal].
//
// It can be nested: one for a whole router, and another with more scopes for a route.
func (v *Verifier) Require(scopes ...string) func(http.Handler) http.Handler {
	scopes = slices.Clone(scopes)
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			shown := v.credentialsOf(r)
			access, err := v.VerifyCredentials(r.Context(), shown, scopes...)
			if err != nil {
				err.(*Refusal).ServeHTTP(w, r)
				return
			}
			ctx := NewContext(r.Context(), access)
			if shown.Proof != "" && access.token.boundTo.has("jkt") {
				ctx = context.WithValue(ctx, recordedProofKey{v}, shown.Proof)
			}
			next.ServeHTTP(w, r.WithContext(ctx))
		})
	}
}

// recordedProofKey names the proof that a verifier has accepted for a request. Inner middleware would otherwise take
// that proof for a replay.
type recordedProofKey struct{ verifier *Verifier }

func (v *Verifier) credentialsOf(r *http.Request) Credentials {
	shown := Credentials{
		Authorization: strings.Join(r.Header.Values("Authorization"), ", "),
		// Dpop is the canonical form of DPoP, which costs no allocation.
		Proof:  strings.Join(r.Header.Values("Dpop"), ", "),
		Method: r.Method,
		// A proof names the path that the client has sent. http.StripPrefix and routers change only r.URL.
		Target:      r.RequestURI,
		Certificate: v.clientCertificate(r),
	}
	if shown.Target == "" && r.URL != nil {
		shown.Target = r.URL.RequestURI()
	}
	shown.isProofRecorded = shown.Proof != "" && r.Context().Value(recordedProofKey{v}) == shown.Proof
	return shown
}

// certificateOfConnection needs no verified chain: the handshake proves that the client has the key, and the token
// names the certificate (RFC 8705 section 6.2).
func certificateOfConnection(r *http.Request) []byte {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil
	}
	return r.TLS.PeerCertificates[0].Raw
}
