package client

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/url"
)

// A globalToken is personal data, which only the home region receives. In a failover, its balancer passes it
// to a stand-in.
//
// Architecture Invariant: only this type sends a global token. The token itself determines where it is sent, and no
// method has a parameter for another destination.
type globalToken struct {
	text      string
	tokenType string
	subject   digest
	home      *region
	entry     homeEntry
	homes     *homeRegions
}

// readGlobalToken finds the token's home region. It sends nothing.
func (c *Client) readGlobalToken(text string, options *options) (*globalToken, error) {
	if text == "" {
		return nil, errorf(ErrLoginNeeded, "there is no global token: the person must log in")
	}
	claims := claimsOfJWT(text)
	// An ID token is always a person's.
	mayBeService := claims != nil
	if claims == nil {
		claims = parseClaims(options.claims)
	}
	if claims == nil {
		return nil, errorf(nil, "the global token is not a JWT: pass the claims of the person's ID token, as a JSON "+
			"object, with WithClaims")
	}
	name, entry, err := c.homes.find(claims, mayBeService, c.timing.now())
	if err != nil {
		return nil, err
	}
	home, err := c.region(name)
	if err != nil {
		return nil, err
	}
	return &globalToken{
		text:      text,
		tokenType: options.tokenType,
		subject:   sha256.Sum256(fmt.Append(nil, claims["sub"])),
		home:      home,
		entry:     entry,
		homes:     c.homes,
	}, nil
}

// exchangeForService returns a token for a service of the home region.
func (g *globalToken) exchangeForService(ctx context.Context, resource, scope string) (*issued, error) {
	form := g.form(url.Values{"resource": {resource}, "scope": {scope}})
	token, err := g.home.request(ctx, form)
	g.learn(err)
	return token, err
}

// exchangeForGrant returns a border grant for the region of an issuer. Stand-ins issue none.
func (g *globalToken) exchangeForGrant(ctx context.Context, audience, scope, purpose string) (string, error) {
	form := g.form(url.Values{"audience": {audience}, "scope": {scope}})
	if purpose != "" {
		// Strings can always be encoded.
		details, _ := json.Marshal([]map[string]string{{"type": "exequatur_purpose", "purpose": purpose}})
		form.Set("authorization_details", string(details))
	}
	grant, err := g.home.request(ctx, form)
	g.learn(err)
	if err != nil {
		return "", err
	}
	return grant.accessToken, nil
}

func (g *globalToken) form(form url.Values) url.Values {
	form.Set("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange")
	form.Set("subject_token", g.text)
	form.Set("subject_token_type", g.tokenType)
	return form
}

// learn records what the home region's answer says about the federation's file.
func (g *globalToken) learn(err error) {
	switch {
	case err == nil:
		g.homes.confirm(g.entry)
	case details(err).ID == "home_region_elsewhere":
		g.homes.doubt(g.entry, g.subject, g.home.timing.now())
	}
}
