package verify

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"exequatur.example/sdk/internal/fetch"
)

// Config describes a service. Only Issuer and Audience are required.
type Config struct {
	// Issuer is the home region, exactly as in the claim iss. It must use HTTPS, except on loopback.
	Issuer string

	// Audience is the id of the service's [[resource]] in the region file.
	Audience string

	// HomeKeysOnly accepts only the keys of the region itself, and so no token of a stand-in. The service is then
	// unavailable in a failover.
	HomeKeysOnly bool

	// Feed lets the service learn of a revocation within milliseconds, while [Verifier.Run] runs and the home region
	// serves. Without it, the service learns from status lists, by default within 70 s. A lost region
	// reports nothing, so its tokens are accepted until MaxStaleness is over.
	Feed *Feed

	// Type is the typ of tokens. It is "at+jwt" by default, and "JWT" if the [[resource]] says so.
	Type string

	// BaseURL is the address of the service's path "/", as clients use it. Proofs of possession name it. By default,
	// it is the scheme and the host of Audience. The header Host is never used, because the sender chooses it.
	BaseURL string

	// MaxStaleness is how long revocations may be unknown, in whole seconds. By default, it is twice the ttl of the
	// region's status lists and 30 s. A stand-in's token is in no list, and is accepted for this time from its iat: by
	// default for 150 s.
	MaxStaleness time.Duration

	// AcceptUnknown accepts tokens also after MaxStaleness. [Access.RevocationsUnknown] is true then.
	AcceptUnknown bool

	// TokensKept is the number of tokens whose verified signature is remembered: 4,096 by default, and none if it is
	// negative. Times, bindings and revocations are checked for every request.
	TokensKept int

	// ClientCertificate returns the client's certificate in DER, or nil. By default, it is that of the request's TLS
	// connection. Set it if a proxy ends TLS, and only if clients cannot set the header that it reads.
	ClientCertificate func(*http.Request) []byte

	// HTTPClient has the transport for requests to regions, such as one with a private certificate authority. Its
	// other fields are not used: the verifier sets its own time limits, and follows no redirects.
	HTTPClient *http.Client

	// Logger gets a warning when a document cannot be renewed, the feed is interrupted, or a token does not fit Issuer,
	// Audience or Type. By default, it is [slog.Default].
	Logger *slog.Logger
}

// Feed has the credentials of a client that introspect_as of the service's [[resource]] names.
type Feed struct {
	ClientID     string
	ClientSecret string
}

// Format implements [fmt.Formatter], and does not print the secret.
func (Feed) Format(f fmt.State, _ rune) { fmt.Fprint(f, "Feed(redacted)") }

// LogValue implements [slog.LogValuer], and does not have the secret.
func (Feed) LogValue() slog.Value { return slog.StringValue("Feed(redacted)") }

func (c *Config) check() error {
	if err := fetch.CheckIssuer(c.Issuer); err != nil {
		return err
	}
	switch {
	case c.Audience == "":
		return errors.New("Config.Audience is empty: set it to the `id` of the service's [[resource]]")
	case c.BaseURL != "" && normalURL(c.BaseURL) == "":
		return fmt.Errorf("Config.BaseURL is %q: expected a URL such as https://api.example", c.BaseURL)
	case c.MaxStaleness != 0 && c.MaxStaleness < time.Second:
		return fmt.Errorf("Config.MaxStaleness is %v: expected a second or more, such as 150 * time.Second", c.MaxStaleness)
	case c.Feed != nil && (c.Feed.ClientID == "" || c.Feed.ClientSecret == ""):
		return errors.New("Config.Feed lacks ClientID or ClientSecret: set both, or leave Feed nil")
	}
	return nil
}
