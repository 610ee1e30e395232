package client

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// services answers requests for any host with the function's status and Location, and records them.
type services struct {
	answer   func(*http.Request) (int, string)
	requests []*http.Request
	seen     []string // the header Authorization and the body of each request
}

func (s *services) RoundTrip(request *http.Request) (*http.Response, error) {
	var body []byte
	if request.Body != nil {
		defer request.Body.Close()
		body, _ = io.ReadAll(request.Body) // A short body fails the comparison.
	}
	s.requests = append(s.requests, request)
	s.seen = append(s.seen, request.Header.Get("Authorization")+string(body))
	status, location := s.answer(request)
	return &http.Response{StatusCode: status, Header: http.Header{"Location": {location}}, Body: http.NoBody}, nil
}

func always(status int) *services {
	return &services{answer: func(*http.Request) (int, string) { return status, "" }}
}

func (s *services) call(t *testing.T, source *Source, address string, body io.Reader) (int, error) {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, address, body)
	if err != nil {
		t.Fatal(err)
	}
	response, err := (&http.Client{Transport: source.Transport(s)}).Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if request.Header.Get("Authorization") != "" || response.Request.Header.Get("Authorization") != "" {
		t.Error("the caller can see the token")
	}
	return response.StatusCode, nil
}

func (s *services) expect(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(s.seen, want) {
		t.Errorf("the services got %q, want %q", s.seen, want)
	}
}

func TestTransportAddsANewProofToEachRequest(t *testing.T) {
	key := newKey(t)
	source := newFederation(t).client(withKey(key)).TokenSource(t.Context(), euService, european(t, "ada"))
	service := always(401)
	if status, err := service.call(t, source, "https://eu.example/a%2Fb?page=2#top", nil); status != 401 {
		t.Fatalf("got %d, %v, want the second 401", status, err)
	}
	service.expect(t, "DPoP eu 1", "DPoP eu 2")
	for index, token := range []string{"eu 1", "eu 2"} {
		hash := sha256.Sum256([]byte(token))
		expectSigned(t, service.requests[index].Header.Get("DPoP"), key, "dpop+jwt", map[string]any{
			"htm": "POST",
			"htu": "https://eu.example/a%2Fb",
			"ath": base64.RawURLEncoding.EncodeToString(hash[:]),
		})
	}
}

func TestTransportReplacesARefusedToken(t *testing.T) {
	for name, test := range map[string]struct {
		refusal int
		body    io.Reader
		status  int
		seen    []string
		next    string
	}{
		"a body is sent again":       {401, strings.NewReader("!"), 200, []string{"Bearer eu 1!", "Bearer eu 2!"}, "eu 2"},
		"a stream is not":            {401, io.MultiReader(strings.NewReader("!")), 401, []string{"Bearer eu 1!"}, "eu 2"},
		"403 is not about the token": {403, nil, 403, []string{"Bearer eu 1"}, "eu 1"},
	} {
		t.Run(name, func(t *testing.T) {
			source := newFederation(t).client().TokenSource(t.Context(), euService, european(t, "ada"))
			service := &services{answer: func(request *http.Request) (int, string) {
				if request.Header.Get("Authorization") == "Bearer eu 1" {
					return test.refusal, ""
				}
				return 200, ""
			}}
			if status, err := service.call(t, source, euService, test.body); status != test.status {
				t.Errorf("got %d, %v, want %d", status, err, test.status)
			}
			service.expect(t, test.seen...)
			expectToken(t, source, test.next)
		})
	}
}

type closeRecorder struct {
	io.Reader
	isClosed bool
}

func (c *closeRecorder) Close() error { c.isClosed = true; return nil }

func TestTransportReturnsTheRegionsRefusalAndClosesTheBody(t *testing.T) {
	f := newFederation(t)
	revoked := reply{Status: 400, Body: map[string]any{"error": "insufficient_user_authentication"}}
	f.answer("eu", reply{}, revoked, revoked)
	source := f.client().TokenSource(t.Context(), euService, european(t, "ada"))
	service := always(401)
	body := &closeRecorder{Reader: strings.NewReader("!")}
	for _, body := range []io.Reader{nil, body} {
		if _, err := service.call(t, source, euService, body); !errors.Is(err, ErrLoginNeeded) {
			t.Errorf("got %v, want ErrLoginNeeded", err)
		}
	}
	service.expect(t, "Bearer eu 1")
	if !body.isClosed {
		t.Error("the body is open")
	}
}

func TestTransportSendsNoTokenToAnotherOriginAfterARedirect(t *testing.T) {
	for _, test := range []struct {
		redirects []string
		seen      []string
	}{
		{[]string{"/a", "https://EU.example:443/b"}, []string{"DPoP eu 1", "DPoP eu 1", "DPoP eu 1"}},
		{[]string{"https://other.example"}, []string{"DPoP eu 1", ""}},
		{[]string{"https://sub.eu.example"}, []string{"DPoP eu 1", ""}},
		{[]string{"https://eu.example:8443"}, []string{"DPoP eu 1", ""}},
		{[]string{"http://eu.example:443"}, []string{"DPoP eu 1", ""}},
		{[]string{"https://other.example", "/further"}, []string{"DPoP eu 1", "", ""}},
		{[]string{"https://other.example", "https://eu.example/back"}, []string{"DPoP eu 1", "", ""}},
	} {
		t.Run(strings.Join(test.redirects, " "), func(t *testing.T) {
			source := newFederation(t).client(withKey(newKey(t))).TokenSource(t.Context(), euService, european(t, "ada"))
			service := &services{}
			service.answer = func(*http.Request) (int, string) {
				if hop := len(service.seen) - 1; hop < len(test.redirects) {
					return http.StatusTemporaryRedirect, test.redirects[hop]
				}
				return 200, ""
			}
			if _, err := service.call(t, source, euService, nil); err != nil {
				t.Fatal(err)
			}
			service.expect(t, test.seen...)
			for index, request := range service.requests {
				if hasProof := request.Header.Get("DPoP") != ""; hasProof != (service.seen[index] != "") {
					t.Errorf("request %d has a proof: %t", index, hasProof)
				}
			}
		})
	}
}
