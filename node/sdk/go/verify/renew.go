package verify

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"
)

const (
	documentBytesMax = 256 * 1024
	// However many tokens name an unknown key, the keys are fetched once in this time. The first tokens of a stand-in
	// may be refused for as long.
	keysPause    = 2 * time.Second
	failurePause = 2 * time.Second
	// listAttempts bounds how often resets of the feed make one renewal begin again.
	listAttempts = 3
)

var errGone = errors.New("the answer has the status 410, not 200")

// A renewal is the last attempt to fetch a document.
type renewal struct {
	done chan struct{}
	// next is the earliest time of another attempt. It is zero until this one has ended. Verifier.mu guards it.
	next time.Time
}

// renew fetches a document in the background, unless that is in progress or was tried a moment ago. The channel is
// closed when the attempt has ended.
func (v *Verifier) renew(due document) <-chan struct{} {
	now := v.now()
	isOver := func(_ document, last *renewal) bool { return !last.next.IsZero() && !now.Before(last.next) }
	v.mu.Lock()
	defer v.mu.Unlock()
	if last := v.renewals[due]; last != nil && !isOver(due, last) {
		return last.done
	}
	maps.DeleteFunc(v.renewals, isOver)
	attempt := &renewal{done: make(chan struct{})}
	v.renewals[due] = attempt
	go func() {
		// Requests share the attempt, so it has the context of none of them.
		pause, err := v.fetchDocument(context.Background(), due)
		if err != nil {
			v.warn("cannot renew a document", "url", string(due), "error", err)
			pause = failurePause
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		attempt.next = v.now().Add(pause)
		close(attempt.done)
	}()
	return attempt.done
}

// fetchDocument returns the pause after a success.
func (v *Verifier) fetchDocument(ctx context.Context, due document) (time.Duration, error) {
	if due == v.service.home.keysDocument() {
		return keysPause, v.fetchKeys(ctx)
	}
	return 0, v.fetchList(ctx, string(due))
}

func (v *Verifier) fetchKeys(ctx context.Context) error {
	metadata, err := v.fetchMetadata(ctx)
	if err != nil {
		return err
	}
	if v.feed != nil && !v.isRunning.Load() {
		v.warn("Config.Feed is set, but the feed is not followed: call Verifier.Run in a goroutine")
	}
	requested := v.now().Unix()
	ofTokens, err := v.getNamed(ctx, metadata, v.tokenKeys)
	if err != nil {
		return err
	}
	ofLists, err := v.getNamed(ctx, metadata, "status_list_jwks_uri")
	if err != nil {
		return err
	}
	return v.service.home.takeKeys(ofTokens, ofLists, requested)
}

func (v *Verifier) fetchList(ctx context.Context, uri string) error {
	from := v.service.home
	if known := from.knownList(uri); known != nil && known.fetched == v.now().Unix() {
		return nil // It was renewed after the request that needs it had begun.
	}
	for range listAttempts {
		resets := from.resetCount()
		text, err := v.get(ctx, uri, listBytesMax)
		if errors.Is(err, errGone) {
			from.takeGone(uri, v.now().Unix())
			return nil
		}
		if err != nil {
			return err
		}
		err = from.takeList(uri, string(text), resets, v.now().Unix())
		if errors.Is(err, errListKeyUnknown) {
			<-v.renew(from.keysDocument())
			err = from.takeList(uri, string(text), resets, v.now().Unix())
		}
		if !errors.Is(err, errListOvertaken) {
			return err
		}
	}
	return errListOvertaken
}

// fetchMetadata returns the metadata of the issuer (RFC 8414).
func (v *Verifier) fetchMetadata(ctx context.Context) (object, error) {
	from := v.service.home
	text, err := v.get(ctx, from.url+"/.well-known/openid-configuration", documentBytesMax)
	if err != nil {
		return nil, err
	}
	metadata, err := parseObject(text)
	if err != nil {
		return nil, fmt.Errorf("the metadata is %w", err)
	}
	if named := metadata.text("issuer"); named != from.url {
		return nil, fmt.Errorf("the metadata names the issuer %.200q, not %q: configure it as it names itself", named, from.url)
	}
	return metadata, nil
}

// addressIn returns an address of the metadata. It must be below the issuer, because keys come from there and the
// feed's secret goes there.
func (v *Verifier) addressIn(metadata object, member string) (string, error) {
	from := v.service.home
	url := metadata.text(member)
	if !strings.HasPrefix(url, from.url+"/") {
		return "", fmt.Errorf("`%s` of the metadata is %.200q: expected an address below %s", member, url, from.url)
	}
	return url, nil
}

func (v *Verifier) getNamed(ctx context.Context, metadata object, member string) ([]byte, error) {
	url, err := v.addressIn(metadata, member)
	if err != nil {
		return nil, err
	}
	return v.get(ctx, url, documentBytesMax)
}

func (v *Verifier) get(ctx context.Context, url string, bytesMax int64) ([]byte, error) {
	request, err := newRequest(ctx, url)
	if err != nil {
		return nil, err
	}
	response, err := v.client.Do(request, v.limits.document, bytesMax)
	switch {
	case err != nil:
		return nil, err
	case response.Status == http.StatusGone:
		return nil, fmt.Errorf("%s: %w", url, errGone)
	case response.Status != http.StatusOK:
		return nil, fmt.Errorf("%s answers with the status %d, not 200", url, response.Status)
	}
	return response.Body, nil
}

// newRequest returns a request that passes caches, whose delay would add to the age of a document.
func newRequest(ctx context.Context, url string) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Cache-Control", "no-cache")
	return request, nil
}
