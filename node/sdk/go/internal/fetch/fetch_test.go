package fetch

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestCheckIssuer(t *testing.T) {
	for issuer, want := range map[string]bool{
		"https://eu.example/path":      true,
		"http://localhost:8500":        true,
		"http://127.0.0.1":             true,
		"http://[::1]:8500":            true,
		"http://eu.example":            false,
		"http://localhost.example":     false,
		"http://localhost@eu.example":  false,
		"https://a:secret@eu.example":  false,
		"https://a:secret/@eu.example": false,
		"https://":                     false,
		"https://eu.example/":          false,
		"https://eu.example?a":         false,
		"https://eu.example#":          false,
		"eu.example":                   false,
	} {
		err := CheckIssuer(issuer)
		if (err == nil) != want || err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v", issuer, err)
		}
	}
}

func TestDoFollowsNoRedirectAndBoundsTheBody(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/again")
		w.WriteHeader(http.StatusTemporaryRedirect)
		w.Write([]byte("four"))
	}))
	defer server.Close()
	request, err := http.NewRequest(http.MethodGet, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	client := New(server.Client())
	if got, err := client.Do(request, time.Hour, 4); err != nil || got.Status != 307 || string(got.Body) != "four" {
		t.Errorf("got %v and %v", got, err)
	}
	if _, err := client.Do(request, time.Hour, 3); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v, want ErrTooLarge", err)
	}
}

func TestTheDefaultTransportSendsPings(t *testing.T) {
	for _, base := range []*http.Client{nil, {Timeout: time.Hour}} {
		transport, ok := New(base).http.Transport.(*http.Transport)
		if !ok || transport == http.DefaultTransport || transport.HTTP2 == nil || transport.HTTP2.SendPingTimeout == 0 {
			t.Errorf("the transport for %v is not a copy that sends pings", base)
		}
	}
}
