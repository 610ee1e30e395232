package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"exequatur.example/sdk/internal/fetch"
)

// answerLimit is the size of the largest answer that is read, in bytes.
const answerLimit = 1 << 20

// A region is one issuer, with the client's credentials there.
type region struct {
	name     string
	issuer   string
	clientID string
	// authenticate adds the client's credentials to a request. It is a function so that fmt cannot print a secret.
	authenticate func(*http.Request, url.Values) error
	prover       signer // nil without DPoP
	http         *fetch.Client
	timing       *timing

	mu    sync.Mutex
	nonce string
}

// issued is a region's answer with a token.
type issued struct {
	accessToken  string
	refreshToken string
	scope        string
	lifetime     time.Duration
}

// An answer is the body of an answer of /token (RFC 6749 sections 5.1 and 5.2).
type answer struct {
	AccessToken  string  `json:"access_token"`
	RefreshToken string  `json:"refresh_token"`
	Scope        string  `json:"scope"`
	ExpiresIn    uint32  `json:"expires_in"`
	Error        string  `json:"error"`
	ErrorID      string  `json:"error_id"`
	Description  string  `json:"error_description"`
	URI          string  `json:"error_uri"`
	ACRValues    string  `json:"acr_values"`
	MaxAge       *uint32 `json:"max_age"`
}

// request sends a token request to this issuer, without the parameters that are empty.
func (r *region) request(ctx context.Context, form url.Values) (*issued, error) {
	response, body, err := r.post(ctx, form)
	if err == nil && body.Error == "use_dpop_nonce" {
		response, body, err = r.post(ctx, form)
	}
	if err != nil {
		return nil, err
	}
	if response.Status != http.StatusOK || body.AccessToken == "" {
		return nil, r.refusal(response, body)
	}
	return &issued{
		accessToken:  body.AccessToken,
		refreshToken: body.RefreshToken,
		scope:        body.Scope,
		lifetime:     time.Duration(body.ExpiresIn) * time.Second,
	}, nil
}

func (r *region) post(ctx context.Context, form url.Values) (*fetch.Response, *answer, error) {
	request, err := r.newRequest(ctx, form)
	if err != nil {
		return nil, nil, err
	}
	response, err := r.http.Do(request, r.timing.request, answerLimit)
	if errors.Is(err, fetch.ErrTooLarge) {
		return nil, nil, errorf(nil, "the answer for the region `%s` is not that of a region: %w", r.name, err)
	}
	if err != nil {
		return nil, nil, errorf(ErrUnavailable, "the region `%s` does not answer at %s: %w", r.name, r.issuer, err)
	}
	if nonce := response.Header.Get("DPoP-Nonce"); nonce != "" {
		r.mu.Lock()
		r.nonce = nonce
		r.mu.Unlock()
	}
	var body answer
	if json.Unmarshal(response.Body, &body) != nil {
		body = answer{} // A proxy may have answered. Then only the status counts.
	}
	return response, &body, nil
}

func (r *region) newRequest(ctx context.Context, form url.Values) (*http.Request, error) {
	sent := url.Values{}
	for name := range form {
		if value := form.Get(name); value != "" {
			sent.Set(name, value)
		}
	}
	credentials := &http.Request{Header: http.Header{}}
	if err := r.authenticate(credentials, sent); err != nil {
		return nil, err
	}
	endpoint := r.issuer + "/token"
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, strings.NewReader(sent.Encode()))
	if err != nil {
		return nil, errorf(nil, "the region `%s` has no valid address: %w", r.name, err)
	}
	request.Header = credentials.Header
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Accept", "application/json")
	if r.prover != nil {
		r.mu.Lock()
		nonce := r.nonce
		r.mu.Unlock()
		proof, err := r.prover.proof(http.MethodPost, endpoint, nonce, "", r.timing.now())
		if err != nil {
			return nil, err
		}
		request.Header.Set("DPoP", proof)
	}
	return request, nil
}

// refusal returns the error for an answer without a token.
func (r *region) refusal(response *fetch.Response, body *answer) *Error {
	said := cmp.Or(body.Description,
		fmt.Sprintf("the answer has the status %d and is not that of a region.", response.Status))
	err := errorf(nil, "the region `%s` issues no token: %s What to do: %s", r.name, said, cmp.Or(body.URI, r.issuer))
	err.ID = body.ErrorID
	err.StatusCode = response.Status
	switch {
	case response.Status == http.StatusTooManyRequests, response.Status >= http.StatusInternalServerError:
		err.kind = ErrUnavailable
		if seconds, invalid := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 32); invalid == nil {
			wait := time.Duration(seconds) * time.Second
			err.RetryAfter = &wait
		}
	case body.Error == "insufficient_user_authentication", err.ID == "subject_token_expired",
		err.ID == "refresh_token_unacceptable", err.ID == "refresh_token_reused":
		err.kind = ErrLoginNeeded
		err.ACRValues = body.ACRValues
		if body.MaxAge != nil {
			age := time.Duration(*body.MaxAge) * time.Second
			err.MaxAge = &age
		}
	}
	return err
}
