package client

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"golang.org/x/oauth2"
)

// An Option changes what a [Source] asks for.
type Option func(*options)

type options struct {
	scope     string
	purpose   string
	tokenType string
	claims    []byte // JSON
}

func newOptions(given []Option) *options {
	options := &options{tokenType: "urn:ietf:params:oauth:token-type:access_token"}
	for _, apply := range given {
		apply(options)
	}
	return options
}

// WithScopes asks for these scopes. Without it, the region chooses them.
func WithScopes(scopes ...string) Option {
	return func(o *options) { o.scope = strings.Join(scopes, " ") }
}

// WithPurpose names the purpose for a service of another region. It is needed if the client has several there.
func WithPurpose(purpose string) Option {
	return func(o *options) { o.purpose = purpose }
}

// AsIDToken says that the global token is an ID token, and not an access token.
func AsIDToken() Option {
	return func(o *options) { o.tokenType = "urn:ietf:params:oauth:token-type:id_token" }
}

// WithClaims gives the claims of the person's ID token, which name the home region if the global token is opaque.
// They are ignored if it is a JWT. The value is anything that [json.Marshal] writes as an object, such as a map or a
// [json.RawMessage]. Pass all claims: one that is left out counts as absent.
func WithClaims(claims any) Option {
	encoded, _ := json.Marshal(claims) // After an error there are no claims, which Token reports.
	return func(o *options) { o.claims = encoded }
}

// A Source returns valid tokens for one caller and one service. It is cheap to create, because its [Client] keeps
// the tokens, and it is safe for concurrent use.
//
// Do not wrap it in [oauth2.ReuseTokenSource], as [oauth2.NewClient] does: that keeps a token after
// [Source.Discard], until shortly before it expires.
type Source struct {
	ctx    context.Context
	client *Client
	key    cacheKey
	issue  issueFunc
}

var _ oauth2.TokenSource = (*Source)(nil)

// TokenSource returns the source of tokens for a resource, for the person of a global token. It sends no request.
// Only [Source.Token] uses ctx.
//
// The global token goes to the person's home region and to no other. While a stand-in serves at that region's
// address, services of other regions are unavailable.
func (c *Client) TokenSource(ctx context.Context, resource, globalToken string, opts ...Option) *Source {
	options := newOptions(opts)
	key := cacheKey{
		globalToken: sha256.Sum256([]byte(globalToken)),
		tokenType:   options.tokenType,
		resource:    resource,
		scope:       options.scope,
		purpose:     options.purpose,
	}
	return &Source{ctx: ctx, client: c, key: key, issue: func(ctx context.Context, login *login) (*issued, error) {
		subject, err := c.readGlobalToken(globalToken, options)
		if err != nil {
			return nil, err
		}
		if name, ok := c.services[resource]; ok && name != subject.home.name {
			return c.issueAbroad(ctx, subject, name, resource, options)
		}
		return c.issueAtHome(ctx, subject, login, resource, options)
	}}
}

func (c *Client) issueAbroad(ctx context.Context, subject *globalToken, name, resource string, o *options) (*issued, error) {
	there, err := c.region(name)
	if err != nil {
		return nil, err
	}
	// The other region gets a border grant, and never the global token.
	grant, err := subject.exchangeForGrant(ctx, there.issuer, o.scope, o.purpose)
	if err != nil {
		return nil, err
	}
	return there.request(ctx, url.Values{
		"grant_type": {"urn:ietf:params:oauth:grant-type:jwt-bearer"},
		"assertion":  {grant},
		"resource":   {resource},
	})
}

func (c *Client) issueAtHome(ctx context.Context, subject *globalToken, login *login, resource string, o *options) (*issued, error) {
	token, err := subject.exchangeForService(ctx, resource, o.scope)
	c.report(subject.home, err)
	if details(err).ID == "subject_token_expired" && login.refreshToken != "" {
		// The home region keeps the login for longer than the global token is valid. Stand-ins keep none.
		token, err = subject.home.request(ctx, url.Values{
			"grant_type":    {"refresh_token"},
			"refresh_token": {login.refreshToken},
			"resource":      {resource},
		})
	}
	if err == nil && token.refreshToken != "" {
		login.refreshToken = token.refreshToken
	}
	return token, err
}

// ClientCredentials returns the source of the client's own tokens for a resource of the named region (RFC 6749
// section 4.4). It sends no request. Only [Source.Token] uses ctx. Of the options, only [WithScopes] has an effect.
func (c *Client) ClientCredentials(ctx context.Context, region, resource string, opts ...Option) *Source {
	key := cacheKey{region: region, resource: resource, scope: newOptions(opts).scope}
	return &Source{ctx: ctx, client: c, key: key, issue: func(ctx context.Context, _ *login) (*issued, error) {
		home, err := c.region(region)
		if err != nil {
			return nil, err
		}
		form := url.Values{"grant_type": {"client_credentials"}, "resource": {resource}, "scope": {key.scope}}
		token, err := home.request(ctx, form)
		c.report(home, err)
		return token, err
	}}
}

// Token is [Source.TokenContext] with the context that the source was created with.
func (s *Source) Token() (*oauth2.Token, error) { return s.TokenContext(s.ctx) }

// TokenContext returns a valid token. Call it before each request. The token's Extra("scope") has the granted
// scopes, and its RefreshToken is always empty.
//
// A token is renewed after 80% of its lifetime, and used to its end if that fails. Simultaneous calls share one
// request, which goes on if ctx ends. The error is an [*Error], or that of ctx.
func (s *Source) TokenContext(ctx context.Context) (*oauth2.Token, error) {
	held, err := s.client.cache.token(ctx, s.key, s.issue)
	if err != nil {
		return nil, err
	}
	// Each caller gets its own value, because package oauth2 writes to tokens.
	token := oauth2.Token{AccessToken: held.text, TokenType: "Bearer", Expiry: held.expiry}
	if s.client.prover != nil {
		token.TokenType = "DPoP"
	}
	return token.WithExtra(map[string]any{"scope": held.scope}), nil
}

// Discard drops a token that a service has refused with status 401 or the gRPC code Unauthenticated, so that the next
// call gets another. It does nothing if the token is nil or has been replaced. [Source.Transport] calls it.
func (s *Source) Discard(token *oauth2.Token) {
	if token != nil {
		s.client.cache.discard(s.key, token.AccessToken)
	}
}

// Format prints only the resource, whatever the verb is.
func (s *Source) Format(out fmt.State, _ rune) {
	fmt.Fprintf(out, "token source for %q", s.key.resource)
}
