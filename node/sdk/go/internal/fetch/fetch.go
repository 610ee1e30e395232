// Package fetch holds the rules for requests to a region, for clients and services.
package fetch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// ErrTooLarge is the cause of the error of [Client.Do] if a body exceeds its limit.
var ErrTooLarge = errors.New("the answer is too large")

// CheckIssuer returns an error unless a region can have this issuer. Issuers are compared as text, so another
// spelling would match no token.
func CheckIssuer(issuer string) error {
	if err := requireSecure(issuer); err != nil {
		return err
	}
	plain := issuer
	if at := strings.IndexAny(plain, "?#"); at >= 0 {
		plain = plain[:at]
	}
	if plain = strings.TrimRight(plain, "/"); plain != issuer {
		return fmt.Errorf("the issuer %q ends with a slash, a query or a fragment, as no region's does: write %q", issuer, plain)
	}
	return nil
}

// requireSecure returns an error unless the issuer is an HTTPS URL, or an HTTP URL on loopback.
func requireSecure(issuer string) error {
	address, err := url.Parse(issuer)
	// A password can be what makes the text no URL.
	if err == nil && address.User != nil || err != nil && strings.Contains(issuer, "@") {
		return errors.New("the issuer has a user name or a password: expected only a scheme, a host and a path")
	}
	if err == nil && address.Hostname() != "" {
		host := strings.ToLower(address.Hostname())
		isLoopback := host == "localhost" || host == "127.0.0.1" || host == "::1"
		if address.Scheme == "https" || address.Scheme == "http" && isLoopback {
			return nil
		}
	}
	return fmt.Errorf("the issuer %q is not an HTTPS URL: only a region on this machine may use http://", issuer)
}

// SetBasicAuth authenticates a client. Id and secret are form-encoded first (RFC 6749 section 2.3.1).
func SetBasicAuth(request *http.Request, id, secret string) {
	request.SetBasicAuth(url.QueryEscape(id), url.QueryEscape(secret))
}

// A Client sends requests that follow no redirect, because a redirect could take a token or a secret to another
// host, or bring keys from one. It is safe for concurrent use.
type Client struct {
	http http.Client
}

// New returns a client with the transport and the timeout of base, which may be nil and is not changed.
func New(base *http.Client) *Client {
	client := &Client{http: http.Client{Transport: TransportOf(base)}}
	if base != nil {
		client.http.Timeout = base.Timeout
	}
	client.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return client
}

// TransportOf returns the transport of a client. If the client or its transport is nil, it returns a copy of
// [http.DefaultTransport] that notices dead connections.
func TransportOf(client *http.Client) http.RoundTripper {
	if client != nil && client.Transport != nil {
		return client.Transport
	}
	standard, ok := http.DefaultTransport.(*http.Transport)
	if !ok {
		return http.DefaultTransport
	}
	// HTTP/2 keeps a connection on which requests time out. Without pings, a region whose machine was lost would seem
	// to be away for minutes after its return.
	transport := standard.Clone()
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: 10 * time.Second, PingTimeout: 5 * time.Second}
	return transport
}

// A Response is an answer with its whole body.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// Do sends the request, and returns an answer of any status, also a redirect. It fails if the whole exchange takes
// longer than timeout, or if the body has more than limit bytes after decompression.
func (c *Client) Do(request *http.Request, timeout time.Duration, limit int64) (*Response, error) {
	ctx, cancel := context.WithTimeout(request.Context(), timeout)
	defer cancel()
	response, err := c.Open(request.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, limit+1))
	if err != nil {
		return nil, fmt.Errorf("reading the answer of %s: %w", request.URL.Redacted(), err)
	}
	if int64(len(body)) > limit {
		return nil, fmt.Errorf("%w: %s sent more than %d bytes", ErrTooLarge, request.URL.Redacted(), limit)
	}
	return &Response{Status: response.StatusCode, Header: response.Header, Body: body}, nil
}

// Open sends the request for a stream. The caller bounds the time and the size, and closes the body.
func (c *Client) Open(request *http.Request) (*http.Response, error) {
	return c.http.Do(request)
}
