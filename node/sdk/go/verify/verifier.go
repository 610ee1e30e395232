package verify

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"exequatur.example/sdk/internal/fetch"
	"exequatur.example/sdk/internal/testhook"
)

// A Verifier verifies the requests to one service. It is safe for concurrent use, and a process needs only one.
//
// It fetches a document when a request first needs it, and renews it in the background while requests use it. It needs
// no closing: apart from [Verifier.Run], its goroutines end with their fetch.
type Verifier struct {
	service           *service
	client            *fetch.Client
	feed              *Feed
	clientCertificate func(*http.Request) []byte
	logger            *slog.Logger
	now               func() time.Time
	limits            limits
	isRunning         atomic.Bool
	// tokenKeys is the member of the metadata with the address of the keys of tokens.
	tokenKeys string

	mu       sync.Mutex
	renewals map[document]*renewal
	// hinted has the time of the last hint for each reason.
	hinted map[Reason]time.Time
}

// limits are the times for which a verifier waits.
type limits struct {
	// request is the time that a request waits for all its documents.
	request  time.Duration
	document time.Duration
	// feedSilence is three times the interval at which the feed sends something.
	feedSilence             time.Duration
	feedPause, feedPauseMax time.Duration
}

var defaultLimits = limits{
	request:      2 * time.Second,
	document:     5 * time.Second,
	feedSilence:  15 * time.Second,
	feedPause:    time.Second,
	feedPauseMax: 30 * time.Second,
}

func init() {
	testhook.TakeEvent = func(verifier any, name string, data map[string]any) {
		v := verifier.(*Verifier)
		v.service.home.takeEvent(name, data, v.now().Unix())
	}
}

// New returns a verifier, or an error if the configuration is invalid. It fetches nothing.
func New(config Config) (*Verifier, error) {
	if err := config.check(); err != nil {
		return nil, fmt.Errorf("verify: %w", err)
	}
	v := &Verifier{
		service:           newService(config),
		client:            fetch.New(&http.Client{Transport: fetch.TransportOf(config.HTTPClient)}),
		clientCertificate: config.ClientCertificate,
		logger:            config.Logger,
		now:               time.Now,
		limits:            defaultLimits,
		tokenKeys:         "jwks_uri",
		renewals:          map[document]*renewal{},
		hinted:            map[Reason]time.Time{},
	}
	if config.HomeKeysOnly {
		v.tokenKeys = "home_jwks_uri"
	}
	if config.Feed != nil {
		feed := *config.Feed
		v.feed = &feed
	}
	if v.clientCertificate == nil {
		v.clientCertificate = certificateOfConnection
	}
	return v, nil
}

// Format implements [fmt.Formatter], and does not print the feed's secret.
func (v *Verifier) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "Verifier(%s)", v.service.home.url) }

// Credentials are what a request shows. They are for protocols and frameworks without an [http.Request].
type Credentials struct {
	// Authorization and Proof are the headers Authorization and DPoP, such as "Bearer eyJ…". Join several of one name
	// with ", " (RFC 9110 section 5.3), so that the request is refused.
	Authorization, Proof string
	// Method and Target are those of the request line, such as "GET" and "/orders/7?full". Target must not be
	// decoded. Only a token that needs a proof needs them.
	Method, Target string
	// Certificate is that of the client's TLS connection, in DER, or nil.
	Certificate []byte

	// isProofRecorded is true if an outer middleware has accepted the proof for this very request.
	isProofRecorded bool
}

// Format implements [fmt.Formatter], and does not print the token.
func (Credentials) Format(f fmt.State, _ rune) { fmt.Fprint(f, "Credentials(redacted)") }

// LogValue implements [slog.LogValuer], and does not have the token.
func (Credentials) LogValue() slog.Value { return slog.StringValue("Credentials(redacted)") }

// VerifyCredentials is like [Verifier.Verify], for a request of another type.
func (v *Verifier) VerifyCredentials(ctx context.Context, shown Credentials, scopes ...string) (*Access, error) {
	var access *Access
	err := v.decide(ctx, func(at moment) (due []document, refusal *Refusal) {
		access, due, refusal = v.service.verify(&shown, scopes, at)
		return due, refusal
	})
	return access, err
}

// Recheck returns a [*Refusal] if the token of a request that this verifier has accepted would be refused now: it has
// expired, it or its key is revoked, or that is no longer known. Call it while a stream or a WebSocket lasts. It
// verifies no signature, so it is cheap enough for each message.
func (v *Verifier) Recheck(ctx context.Context, access *Access) error {
	if access == nil || access.token == nil {
		return refuse(ReasonMissing)
	}
	return v.decide(ctx, func(at moment) ([]document, *Refusal) { return v.service.recheck(access.token, at) })
}

// A State says whether a token is revoked.
type State string

// The states of a [Status].
const (
	StateValid   State = "valid"
	StateRevoked State = "revoked"
	StateUnknown State = "unknown" // The token was not revoked at a time that is too long ago.
)

// Status is the result of [Verifier.Status].
type Status struct {
	State State
	// Since is set for [StateUnknown]: no revocation before this time is missing. It is zero if the region has not
	// named such a time.
	Since time.Time
}

// Status returns whether a token that another library has verified is revoked, given its claims as JSON decodes them.
// It checks neither signature, audience, expiry nor binding. Every error is a [*Refusal].
func (v *Verifier) Status(ctx context.Context, claims map[string]any) (Status, error) {
	var status Status
	err := v.decide(ctx, func(at moment) (due []document, refusal *Refusal) {
		status, due, refusal = v.service.statusOfClaims(claims, at.now)
		needsList := status.State == StateUnknown && len(due) > 0 && due[0] != v.service.home.keysDocument()
		if needsList && !slices.Contains(at.tried, due[0]) {
			return nil, unavailable(due[0])
		}
		return due, refusal
	})
	if err != nil {
		return Status{}, err
	}
	return status, nil
}

// AsOf returns the time up to which every revocation of the home region's tokens is known, or the zero time. Without
// the feed, it advances only while requests arrive.
func (v *Verifier) AsOf() time.Time { return timeOrZero(v.service.home.knownUntil()) }

// decide makes a decision. If a document could change a refusal, it waits for that document and decides again.
func (v *Verifier) decide(ctx context.Context, decision func(moment) ([]document, *Refusal)) error {
	var tried []document
	var patience context.Context
	for {
		resets := v.service.home.resetCount()
		due, refusal := decision(moment{now: v.now().Unix(), tried: tried})
		if refusal == nil {
			for _, old := range due {
				v.renew(old)
			}
			return nil
		}
		if refusal.due == "" || slices.Contains(tried, refusal.due) {
			v.hint(refusal.Reason)
			return refusal
		}
		if patience == nil {
			var cancel context.CancelFunc
			patience, cancel = context.WithTimeout(ctx, v.limits.request)
			defer cancel()
		}
		select {
		case <-v.renew(refusal.due):
		case <-patience.Done():
			if err := ctx.Err(); err != nil {
				return &Refusal{Reason: ReasonUnavailable, cause: err}
			}
		}
		// A reset of the feed may have dropped the list that has just arrived, so that attempt does not count.
		if resets == v.service.home.resetCount() || patience.Err() != nil {
			tried = append(tried, refusal.due)
		}
	}
}

// hintPause is the least time between two hints for one reason, because anybody can cause a refusal.
const hintPause = 10 * time.Minute

// hint logs a refusal that a wrong setting would cause for every token. It logs nothing of the token.
func (v *Verifier) hint(reason Reason) {
	var check, expected string
	switch reason {
	case ReasonIssuer:
		check = "Config.Issuer with the region's metadata"
		expected = v.service.home.url
	case ReasonAudience:
		check = "Config.Audience with the `id` of the service's [[resource]]"
		expected = v.service.audience
	case ReasonWrongType:
		check = "Config.Type with `typ` of the service's [[resource]]"
		expected = v.service.typ
	default:
		return
	}
	now := v.now()
	v.mu.Lock()
	isDue := now.Sub(v.hinted[reason]) >= hintPause
	if isDue {
		v.hinted[reason] = now
	}
	v.mu.Unlock()
	if isDue {
		v.warn("a token was refused: if it should be valid, compare "+check, "reason", reason, "expected", expected)
	}
}

func (v *Verifier) warn(message string, attributes ...any) {
	logger := v.logger
	if logger == nil {
		logger = slog.Default()
	}
	logger.Warn("exequatur: "+message, attributes...)
}
