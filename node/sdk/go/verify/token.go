package verify

import (
	"crypto/sha256"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	tokenBytesMax     = 16 * 1024
	defaultTokensKept = 4096
)

// A digest is the SHA-256 of a token's text. The text itself is not kept.
type digest [sha256.Size]byte

// A token has a verified signature, issuer and audience. It does not change.
type token struct {
	reference
	issuer          *issuer
	key             *publishedKey
	subject, client string
	scopes, roles   []string
	begins, expires int64
	// boundTo is the claim cnf. It can be empty although isBound is true, and then fits no request.
	boundTo object
	isBound bool
	payload []byte
}

// A reference has what the status of a token depends on.
type reference struct {
	// list is empty for a token without the claim status. Then only issued, its iat, counts.
	list   string
	index  int
	issued int64
}

// readReference accepts only a list of the issuer, because the address is fetched. A status that is malformed does not
// count as an absent one.
func readReference(claims object, from *issuer) (reference, bool) {
	if !claims.has("status") {
		issued, hasTime := claims.seconds("iat")
		return reference{issued: issued}, hasTime
	}
	status := claims.object("status").object("status_list")
	uri := status.text("uri")
	index, isIndex := status.index("idx", listSize)
	return reference{list: uri, index: index}, isIndex && from.publishes(uri)
}

// readToken reads a verified token. It returns nil if a claim is missing or malformed.
func readToken(signed *signedText, from *issuer, key *publishedKey) *token {
	claims := signed.claims
	subject, hasSubject := claims["sub"].(string)
	client, hasClient := claims["client_id"].(string)
	expires, hasExpiry := claims.seconds("exp")
	issued, hasTime := claims.seconds("iat")
	notBefore, hasNotBefore := claims.seconds("nbf")
	status, hasStatus := readReference(claims, from)
	if !hasSubject || !hasClient || !hasExpiry || !hasTime || !hasStatus || hasNotBefore != claims.has("nbf") {
		return nil
	}
	return &token{
		reference: status,
		issuer:    from,
		key:       key,
		subject:   subject,
		client:    client,
		// Only the space separates scopes (RFC 6749 section 3.3).
		scopes:  strings.FieldsFunc(claims.text("scope"), func(r rune) bool { return r == ' ' }),
		roles:   claims.texts("roles"),
		begins:  max(issued, notBefore),
		expires: expires,
		boundTo: claims.object("cnf"),
		isBound: claims.has("cnf"),
		payload: signed.payload,
	}
}

// access returns a copy, so that a handler's changes do not reach later requests with the same token.
func (t *token) access(status Status) *Access {
	return &Access{
		Subject:            t.subject,
		Client:             t.client,
		Scopes:             slices.Clone(t.scopes),
		Roles:              slices.Clone(t.roles),
		Expires:            time.Unix(t.expires, 0),
		RevocationsUnknown: status.State == StateUnknown,
		Since:              status.Since,
		token:              t,
	}
}

// tokenCache keeps the newest tokens, so that each signature is verified once.
type tokenCache struct {
	kept int

	mu     sync.RWMutex
	tokens map[digest]*token
	queue  []digest
}

func (c *tokenCache) get(name digest) *token {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.tokens[name]
}

func (c *tokenCache) put(name digest, verified *token) {
	if c.kept <= 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tokens[name] == nil {
		c.queue = append(c.queue, name)
	}
	c.tokens[name] = verified
	if len(c.queue) > c.kept {
		delete(c.tokens, c.queue[0])
		c.queue = c.queue[1:]
	}
}
