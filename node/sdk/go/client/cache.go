package client

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	// renewedAfter is the part of a token's lifetime after which it is renewed.
	renewedAfter = 0.8
	// renewalPause is the time between two attempts to renew a token that is still valid.
	renewalPause = 10 * time.Second
	// patience is the longest total wait for a region that says when to repeat a request (Retry-After).
	patience = 5 * time.Second
)

// A cacheKey names a token. It has only a hash of the global token, because that is personal data.
type cacheKey struct {
	globalToken digest // zero for the client's own token
	region      string // empty for a person's token
	tokenType   string
	resource    string
	scope       string
	purpose     string
}

// A heldToken does not change once it is in the cache.
type heldToken struct {
	text   string
	scope  string
	expiry time.Time
}

type entry struct {
	key     cacheKey
	token   *heldToken
	renewAt time.Time
	renewal *renewal
	// login belongs to the running renewal, and is otherwise guarded like the other fields.
	login login
}

// A login is kept by a region for longer than the global token is valid.
type login struct{ refreshToken string }

// A renewal is shared by all calls that need it. Its outcome is set before done is closed.
type renewal struct {
	done  chan struct{}
	token *heldToken
	err   error
}

// An issueFunc makes one attempt to get a token. It may use and replace the login.
type issueFunc func(context.Context, *login) (*issued, error)

// A cache keeps the tokens that were used last, and renews them.
type cache struct {
	capacity int
	timing   *timing

	mu      sync.Mutex // never held during a request
	entries map[cacheKey]*list.Element
	byUse   list.List // of *entry, the latest first
	running int       // the number of entries with a renewal
}

func (c *cache) token(ctx context.Context, key cacheKey, issue issueFunc) (*heldToken, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	token, renewal := c.tokenOrRenewal(ctx, key, issue)
	if token != nil {
		return token, nil
	}
	select {
	case <-renewal.done:
		return renewal.token, renewal.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *cache) tokenOrRenewal(ctx context.Context, key cacheKey, issue issueFunc) (*heldToken, *renewal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	element, ok := c.entries[key]
	if !ok {
		element = c.byUse.PushFront(&entry{key: key})
		c.entries[key] = element
	}
	c.byUse.MoveToFront(element)
	entry := element.Value.(*entry)
	now := c.timing.now()
	// While a token is valid, only the call that starts its renewal waits.
	if entry.token != nil && (now.Before(entry.renewAt) || entry.renewal != nil && now.Before(entry.token.expiry)) {
		return entry.token, nil
	}
	if entry.renewal == nil {
		entry.renewal = &renewal{done: make(chan struct{})}
		c.running++
		// The renewal outlives its caller: others may wait for it, and a refresh token is valid only once, so its
		// successor must not be lost. Each of its requests has a time limit.
		go c.renew(context.WithoutCancel(ctx), entry, issue)
	}
	return nil, entry.renewal
}

func (c *cache) renew(ctx context.Context, entry *entry, issue issueFunc) {
	var waited time.Duration
	for {
		token, err := issue(ctx, &entry.login)
		wait := details(err).RetryAfter
		if wait != nil {
			// A region that always says "0" must not be asked endlessly.
			waited += max(*wait, time.Second)
		}
		if c.settle(entry, token, err, wait != nil && waited <= patience) {
			return
		}
		time.Sleep(*wait)
	}
}

// settle records an attempt, and reports whether it has ended the renewal.
func (c *cache) settle(entry *entry, token *issued, err error, mayRepeat bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.timing.now()
	switch {
	case err == nil:
		entry.token = &heldToken{text: token.accessToken, scope: token.scope, expiry: now.Add(token.lifetime)}
		entry.renewAt = now.Add(time.Duration(renewedAfter * float64(token.lifetime)))
	case entry.token != nil && now.Before(entry.token.expiry) && !endsTokens(err):
		entry.renewAt = now.Add(min(renewalPause, entry.token.expiry.Sub(now)))
		err = nil
	default:
		entry.token = nil
		if mayRepeat {
			return false
		}
	}
	entry.renewal.token = entry.token
	entry.renewal.err = err
	close(entry.renewal.done)
	entry.renewal = nil
	c.running--
	// Anyone can present a global token. One that gets nothing must not displace the tokens of others.
	if entry.token == nil && entry.login == (login{}) {
		c.byUse.Remove(c.entries[entry.key])
		delete(c.entries, entry.key)
	}
	c.shrink()
	return true
}

// shrink drops the entries that were not used for the longest time. Running renewals stay, and count once they end.
func (c *cache) shrink() {
	excess := len(c.entries) - c.capacity - c.running
	for element := c.byUse.Back(); element != nil && excess > 0; {
		later := element.Prev()
		if entry := element.Value.(*entry); entry.renewal == nil {
			c.byUse.Remove(element)
			delete(c.entries, entry.key)
			excess--
		}
		element = later
	}
}

// endsTokens reports whether a refusal also concerns the tokens that were issued before it.
func endsTokens(err error) bool {
	switch details(err).ID {
	case "login_revoked", "subject_blocked", "client_blocked":
		return true
	}
	return false
}

// discard drops a token, unless it has been replaced. So many refusals of one token cause one renewal.
func (c *cache) discard(key cacheKey, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if element, ok := c.entries[key]; ok {
		if entry := element.Value.(*entry); entry.token != nil && entry.token.text == text {
			entry.token = nil
		}
	}
}
