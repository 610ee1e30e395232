package verify

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"exequatur.example/sdk/internal/fetch"
)

// eventBytesMax bounds a line of the feed, and the data of an event.
const eventBytesMax = 4096

// Run follows the feed of revocations until ctx ends, and then returns the context's error. It connects again after
// every failure. Call it once, in a goroutine of its own. A verifier without [Config.Feed] does not need Run.
func (v *Verifier) Run(ctx context.Context) error {
	if !v.isRunning.CompareAndSwap(false, true) {
		return errors.New("verify: Run is running already: call it once for each Verifier")
	}
	defer v.isRunning.Store(false)
	if v.feed != nil {
		v.followFeed(ctx)
	}
	<-ctx.Done()
	return ctx.Err()
}

func (v *Verifier) followFeed(ctx context.Context) {
	var lastID string
	pause := v.limits.feedPause
	for ctx.Err() == nil {
		err := v.readFeed(ctx, lastID, func(received event) {
			v.service.home.takeEvent(received.name, received.data, v.now().Unix())
			if received.id != "" {
				lastID = received.id
			}
			pause = v.limits.feedPause
		})
		if err != nil && ctx.Err() == nil {
			v.warn("the feed is interrupted", "issuer", v.service.home.url, "error", err)
		}
		sleep(ctx, pause)
		pause = min(2*pause, v.limits.feedPauseMax)
	}
}

func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
}

// readFeed reads one stream until it ends or falls silent.
func (v *Verifier) readFeed(ctx context.Context, lastID string, take func(event)) error {
	metadata, err := v.fetchMetadata(ctx)
	if err != nil {
		return err
	}
	url, err := v.addressIn(metadata, "revocation_feed_endpoint")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(v.limits.feedSilence, func() {
		cancel(fmt.Errorf("nothing has arrived for %v: let no proxy buffer this path", v.limits.feedSilence))
	})
	defer silence.Stop()

	request, err := newRequest(ctx, url)
	if err != nil {
		return err
	}
	fetch.SetBasicAuth(request, v.feed.ClientID, v.feed.ClientSecret)
	request.Header.Set("Accept", "text/event-stream")
	if lastID != "" {
		request.Header.Set("Last-Event-ID", lastID)
	}
	response, err := v.client.Open(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("%s answers with the status %d, not 200: check Config.Feed, and that `introspect_as` of the "+
			"resource names this client", url, response.StatusCode)
	default:
		return fmt.Errorf("%s answers with the status %d, not 200", url, response.StatusCode)
	}
	err = readEvents(response.Body, func() { silence.Reset(v.limits.feedSilence) }, take)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

type event struct {
	name, id string
	data     object
}

// readEvents reads an event stream (WHATWG HTML section 9.2.6), and calls onLine for every line, also a comment.
//
// It stops at an event that it cannot read. That may be a revocation, and a later as_of would vouch for the gap.
func readEvents(stream io.Reader, onLine func(), take func(event)) error {
	lines := bufio.NewScanner(stream)
	lines.Buffer(nil, eventBytesMax)
	var next event
	var data []byte
	for lines.Scan() {
		onLine()
		if line := lines.Text(); line != "" {
			field, value, _ := strings.Cut(line, ":")
			value = strings.TrimPrefix(value, " ")
			switch field {
			case "event":
				next.name = value
			case "id":
				next.id = value
			case "data":
				if data = append(append(data, value...), '\n'); len(data) > eventBytesMax {
					return fmt.Errorf("an event has more than %d bytes", eventBytesMax)
				}
			}
			continue
		}
		if data != nil {
			var err error
			if next.data, err = parseObject(data); err != nil {
				return fmt.Errorf("the data of an event is %w", err)
			}
			take(next)
		}
		next = event{}
		data = nil
	}
	return lines.Err()
}
