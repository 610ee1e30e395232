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
	// However many tokens name an unknown key, the keys are fetched once in this time.
	keysPause    = 10 * time.Second
	failurePause = 2 * time.Second
	// listAttempts bounds how often resets of the feed make one renewal begin again.
	listAttempts = 3
	// learnedStandInsMax bounds the hosts that metadata can make a service ask, and the documents that it keeps.
	learnedStandInsMax = 16
)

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
			v.warn("cannot renew a document", "url", due.url, "error", err)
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
	switch due.kind {
	case kindKeys:
		return keysPause, v.fetchKeys(ctx, due.issuer)
	case kindInService:
		return 0, v.askInService(ctx, due.issuer, due.url)
	default:
		return 0, v.fetchList(ctx, due.issuer, due.url)
	}
}

func (v *Verifier) fetchKeys(ctx context.Context, from *issuer) error {
	metadata, err := v.fetchMetadata(ctx, from)
	if err != nil {
		return err
	}
	if from == v.service.home {
		v.discoverStandIns(metadata)
		if v.feed != nil && !v.isRunning.Load() {
			v.warn("Config.Feed is set, but the feed is not followed: call Verifier.Run in a goroutine")
		}
	}
	requested := v.now().Unix()
	ofTokens, err := v.getNamed(ctx, from, metadata, "jwks_uri")
	if err != nil {
		return err
	}
	ofLists, err := v.getNamed(ctx, from, metadata, "status_list_jwks_uri")
	if err != nil {
		return err
	}
	return from.takeKeys(ofTokens, ofLists, requested)
}

func (v *Verifier) discoverStandIns(metadata object) {
	if !v.service.discoversStandIns {
		return
	}
	if !v.isRunning.Load() {
		v.warn("Config.DiscoverStandIns is set, but an idle service would keep removed stand-ins: call Verifier.Run in a goroutine")
	}
	named := map[string]*issuer{}
	for _, name := range metadata.texts("stand_in_issuers") {
		if len(named) == learnedStandInsMax {
			v.warn("further stand-ins of the metadata are ignored: name them in Config.StandIns",
				"issuer", v.service.home.url, "limit", learnedStandInsMax)
			break
		}
		standIn, err := newLearnedStandIn(name, v.service.home)
		if err != nil {
			v.warn("a stand-in of the metadata is ignored", "issuer", v.service.home.url, "error", err)
			continue
		}
		named[name] = standIn
	}
	v.service.takeStandIns(named)
}

func (v *Verifier) fetchList(ctx context.Context, from *issuer, uri string) error {
	if known := from.knownList(uri); known != nil && known.fetched == v.now().Unix() {
		return nil // It was renewed after the request that needs it had begun.
	}
	for range listAttempts {
		resets := from.resetCount()
		text, err := v.get(ctx, uri, listBytesMax)
		if err != nil {
			return err
		}
		err = from.takeList(uri, string(text), resets, v.now().Unix())
		if errors.Is(err, errListKeyUnknown) {
			<-v.renew(keysOf(from))
			err = from.takeList(uri, string(text), resets, v.now().Unix())
		}
		if !errors.Is(err, errListOvertaken) {
			return err
		}
	}
	return errListOvertaken
}

// askInService takes a server error or silence for an outage. Any status but those and 204 tells nothing.
func (v *Verifier) askInService(ctx context.Context, from *issuer, url string) error {
	ctx, cancel := context.WithTimeout(ctx, v.limits.inService)
	defer cancel()
	request, err := newRequest(ctx, url)
	if err != nil {
		return err
	}
	isInService := false
	if response, err := v.client.Open(request); err == nil {
		response.Body.Close()
		isInService = response.StatusCode == http.StatusNoContent
		if !isInService && response.StatusCode < http.StatusInternalServerError {
			return fmt.Errorf("the answer has the status %d, not 204 or 503: let the proxy pass this path", response.StatusCode)
		}
	}
	from.inService.takeAnswer(isInService, v.now().Unix())
	return nil
}

// fetchMetadata returns the metadata of an issuer (RFC 8414).
func (v *Verifier) fetchMetadata(ctx context.Context, from *issuer) (object, error) {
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
func addressIn(metadata object, from *issuer, member string) (string, error) {
	url := metadata.text(member)
	if !strings.HasPrefix(url, from.url+"/") {
		return "", fmt.Errorf("`%s` of the metadata is %.200q: expected an address below %s", member, url, from.url)
	}
	return url, nil
}

func (v *Verifier) getNamed(ctx context.Context, from *issuer, metadata object, member string) ([]byte, error) {
	url, err := addressIn(metadata, from, member)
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
