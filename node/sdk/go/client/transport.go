package client

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/oauth2"
)

// HTTPClient returns a client whose transport is s.Transport(nil).
func (s *Source) HTTPClient() *http.Client { return &http.Client{Transport: s.Transport(nil)} }

// Transport returns a RoundTripper that adds a token to each request, with a proof if [Config] has a ProofKey, and
// sends the request with base. If base is nil, it uses [http.DefaultTransport]. Use it only for the source's service:
// any address that the application itself requests gets the token.
//
// After status 401 it discards the token, and repeats the request once with a new one. If the request has a Body but
// no GetBody, it returns the 401 instead. Services that require their own nonce in proofs are not supported.
//
// Once a redirect has led to another scheme, host or port, requests get neither a token nor a proof.
func (s *Source) Transport(base http.RoundTripper) http.RoundTripper {
	if base == nil {
		base = http.DefaultTransport
	}
	return &transport{source: s, base: base}
}

type transport struct {
	source *Source
	base   http.RoundTripper
}

func (t *transport) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := t.roundTrip(request)
	if err != nil {
		return nil, err
	}
	// hasLeftOrigin follows this link. And the request that was sent has the token, which callers might log.
	response.Request = request
	return response, nil
}

func (t *transport) roundTrip(request *http.Request) (*http.Response, error) {
	if hasLeftOrigin(request) {
		return t.base.RoundTrip(request)
	}
	response, token, err := t.send(request, request.Body)
	if err != nil || response.StatusCode != http.StatusUnauthorized {
		return response, err
	}
	t.source.Discard(token)
	body := request.Body
	if body != nil && body != http.NoBody {
		if request.GetBody == nil {
			return response, nil
		}
		if body, err = request.GetBody(); err != nil {
			return response, nil // As without GetBody, the service's answer is all that there is.
		}
	}
	response.Body.Close()
	response, _, err = t.send(request, body)
	return response, err
}

// send sends a copy of the request with a token and this body, which it always closes.
func (t *transport) send(request *http.Request, body io.ReadCloser) (*http.Response, *oauth2.Token, error) {
	authorized := request.Clone(request.Context())
	authorized.Body = body
	token, err := t.authorize(authorized)
	if err != nil {
		if body != nil {
			body.Close()
		}
		return nil, nil, err
	}
	response, err := t.base.RoundTrip(authorized)
	return response, token, err
}

func (t *transport) authorize(request *http.Request) (*oauth2.Token, error) {
	token, err := t.source.TokenContext(request.Context())
	if err != nil {
		return nil, err
	}
	token.SetAuthHeader(request)
	if client := t.source.client; client.prover != nil {
		// The address that the service sees, without a query (RFC 9449 section 4.2).
		target := request.URL.Scheme + "://" + cmp.Or(request.Host, request.URL.Host) +
			cmp.Or(request.URL.EscapedPath(), "/")
		method := cmp.Or(request.Method, http.MethodGet)
		proof, err := client.prover.proof(method, target, "", token.AccessToken, client.timing.now())
		if err != nil {
			return nil, err
		}
		request.Header.Set("DPoP", proof)
	}
	return token, nil
}

// hasLeftOrigin reports whether any redirect before this request came from another origin. A way back does not count
// as staying, because the other host would choose what the token is used for.
//
// http.Client removes credentials at a redirect, but it cannot remove those that a RoundTripper adds afterwards.
func hasLeftOrigin(request *http.Request) bool {
	for hop := request; hop.Response != nil; {
		hop = hop.Response.Request
		if hop == nil || origin(hop.URL) != origin(request.URL) {
			return true
		}
	}
	return false
}

func origin(address *url.URL) [3]string {
	port := address.Port()
	if port == "" && address.Scheme == "https" {
		port = "443"
	}
	return [3]string{address.Scheme, strings.ToLower(address.Hostname()), cmp.Or(port, "80")}
}

// Format prints only the resource, whatever the verb is.
func (t *transport) Format(out fmt.State, _ rune) {
	fmt.Fprintf(out, "transport with the %v", t.source)
}
