package verify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/go-jose/go-jose/v4/json"
)

// Access is what a valid token says. Each request gets its own copy. The packages fmt and log/slog print none of it,
// because claims are personal data.
type Access struct {
	// Subject is the claim sub. It is the same in the tokens of the home region and of its stand-ins.
	Subject string
	// Client is the claim client_id.
	Client  string
	Scopes  []string
	Roles   []string
	Expires time.Time
	// RevocationsUnknown is true if only [Config.AcceptUnknown] has let the token pass. No revocation before Since is
	// missing then. Since is zero if the region has not named such a time.
	RevocationsUnknown bool
	Since              time.Time

	token *token
}

// HasScope reports whether the token has the scope.
func (a *Access) HasScope(scope string) bool { return slices.Contains(a.Scopes, scope) }

// Claims decodes all claims into v, a pointer to a struct or a map.
//
// Unlike in encoding/json, names must match exactly, so give each field a json tag. Otherwise a claim "Admin" could
// fill the field that is meant for "admin".
func (a *Access) Claims(v any) error {
	if a.token == nil {
		return errors.New("verify: this Access has no claims, because no Verifier has made it")
	}
	// The decoder's own error can quote a claim.
	if json.Unmarshal(a.token.payload, v) != nil {
		return fmt.Errorf("verify: the claims do not fit a %T: compare its types with those of a map[string]any", v)
	}
	return nil
}

// Format implements [fmt.Formatter], and prints no claim.
func (Access) Format(f fmt.State, _ rune) { fmt.Fprint(f, "Access(redacted)") }

// LogValue implements [slog.LogValuer], and has no claim.
func (Access) LogValue() slog.Value { return slog.StringValue("Access(redacted)") }

type accessKey struct{}

// NewContext returns a context in which [FromContext] finds the access. It is for other middleware, and for tests of
// handlers.
func NewContext(ctx context.Context, access *Access) context.Context {
	return context.WithValue(ctx, accessKey{}, access)
}

// FromContext returns who calls, in a handler behind [Verifier.Require] or an interceptor of grpcverify.
func FromContext(ctx context.Context) (*Access, bool) {
	access, _ := ctx.Value(accessKey{}).(*Access)
	return access, access != nil
}
