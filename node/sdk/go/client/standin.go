package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"time"
)

// silentPause is the time after which a region that was silent is asked again whether it serves.
const silentPause = 5 * time.Second

// requestWhereServed sends a token request to the region, or to a stand-in while the region is lost. The function
// atHome gets the outcome of each request that the region itself has decided.
func (r *region) requestWhereServed(ctx context.Context, form url.Values, atHome func(error)) (*issued, error) {
	token, err := r.tryWhereServed(ctx, form, atHome)
	if id := details(err).ID; len(r.standIns) > 0 && (id == "region_out_of_service" || id == "stand_in_not_asked") {
		// The region may have returned between two requests, so that each side has named the other.
		r.setAway(false)
		return r.tryWhereServed(ctx, form, atHome)
	}
	return token, err
}

func (r *region) tryWhereServed(ctx context.Context, form url.Values, atHome func(error)) (*issued, error) {
	r.mu.Lock()
	isAway := r.isAway
	r.mu.Unlock()
	if isAway {
		// During an outage, the region gets the question whether it serves, and no token.
		if standIn := r.servingStandIn(ctx); standIn != nil {
			return standIn.request(ctx, form)
		}
	}
	token, standIn, err := r.requestUnlessLost(ctx, form)
	if standIn != nil {
		r.setAway(true)
		return standIn.request(ctx, form)
	}
	atHome(err)
	if !isOutage(err) {
		r.setAway(false)
	}
	return token, err
}

// requestUnlessLost returns the region's own answer, or the stand-in that serves in its place.
func (r *region) requestUnlessLost(ctx context.Context, form url.Values) (*issued, *region, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		token *issued
		err   error
	}
	answered := make(chan outcome, 1)
	go func() {
		token, err := r.request(ctx, form)
		answered <- outcome{token, err}
	}()
	// The questions run beside the request, so that a slow stand-in does not hold up the region's answer.
	found := make(chan *region, 1)
	silence := time.AfterFunc(r.timing.silence, func() { found <- r.servingStandIn(ctx) })
	defer silence.Stop()
	for {
		select {
		case standIn := <-found:
			// Without a stand-in that serves, a slow region has the rest of its time.
			if standIn != nil {
				return nil, standIn, nil
			}
		case own := <-answered:
			if isOutage(own.err) {
				silence.Stop()
				return nil, r.servingStandIn(ctx), own.err
			}
			return own.token, nil, own.err
		}
	}
}

// isOutage reports whether a region has failed. One that limits this client's requests has not.
func isOutage(err error) bool {
	return errors.Is(err, ErrUnavailable) && details(err).StatusCode != http.StatusTooManyRequests
}

func (r *region) setAway(isAway bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isAway = isAway
}

// servingStandIn returns the stand-in that serves in the region's place, or nil. A stand-in's word is not enough,
// because any stand-in could then collect global tokens. The questions contain nothing of a person.
func (r *region) servingStandIn(ctx context.Context) *region {
	for _, standIn := range r.standIns {
		if status, err := standIn.askInService(ctx, r.timing.request); err == nil && status == http.StatusNoContent {
			if r.isOutOfService(ctx) {
				return standIn
			}
			return nil
		}
	}
	return nil
}

// isOutOfService reports whether the region answers /in-service with a server error, or not at all.
func (r *region) isOutOfService(ctx context.Context) bool {
	r.mu.Lock()
	isSilent := r.timing.now().Before(r.silentUntil)
	r.mu.Unlock()
	if isSilent {
		return true
	}
	status, err := r.askInService(ctx, r.timing.question)
	if ctx.Err() != nil {
		return false // The question was withdrawn, which says nothing about the region.
	}
	var network net.Error
	if errors.As(err, &network) && network.Timeout() {
		r.mu.Lock()
		r.silentUntil = r.timing.now().Add(silentPause)
		r.mu.Unlock()
	}
	return err != nil || status >= http.StatusInternalServerError
}

func (r *region) askInService(ctx context.Context, timeout time.Duration) (int, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.issuer+"/in-service", nil)
	if err != nil {
		return 0, err
	}
	response, err := r.http.Do(request, timeout, answerLimit)
	if err != nil {
		return 0, err
	}
	return response.Status, nil
}
