package client

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/oauth2"
)

// vectors are the cases that all client libraries share.
type vectors struct {
	About       []string          `json:"about"`
	Faults      []reply           `json:"faults"`
	HomeRegions json.RawMessage   `json:"home_regions"`
	Services    map[string]string `json:"services"`
	Cases       []vectorCase      `json:"cases"`
}

type vectorCase struct {
	Name       string       `json:"name"`
	Issuer     string       `json:"issuer"`
	Home       any          `json:"home"`
	Opaque     bool         `json:"opaque"`
	WithClaims any          `json:"with_claims"`
	LoggedOut  bool         `json:"logged_out"`
	Calls      []vectorCall `json:"calls"`
}

type vectorCall struct {
	script
	Service string         `json:"service"`
	Claims  map[string]any `json:"claims"`
	After   int            `json:"after"`
	Refused bool           `json:"refused"`

	Requests   []string `json:"requests"`
	Token      string   `json:"token"`
	Error      string   `json:"error"`
	ID         string   `json:"id"`
	Says       string   `json:"says"`
	RetryAfter *int     `json:"retry_after"`
	MaxAge     *int     `json:"max_age"`
}

func readVectors(t *testing.T) *vectors {
	t.Helper()
	text, err := os.ReadFile("../../vectors/client.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors vectors
	decodeStrictly(t, text, &vectors)
	if len(vectors.Cases) == 0 || len(vectors.Faults) == 0 {
		t.Fatal("the file has no cases or no faults")
	}
	return &vectors
}

func TestVectors(t *testing.T) {
	for _, test := range readVectors(t).Cases {
		t.Run(test.Name, func(t *testing.T) {
			f := newFederation(t)
			client := f.client()
			var last *oauth2.Token
			for index, call := range test.Calls {
				t.Logf("call %d", index)
				global, options := test.person(t, &call)
				f.advance(call.After)
				f.play(call.script)
				source := client.TokenSource(t.Context(), call.Service, global, options...)
				if call.Refused {
					source.Discard(last)
				}
				token, err := source.Token()
				for _, request := range f.expect(call.Requests...) {
					if want := request.kind == "exchange" || request.kind == "grant"; request.has(global) != want {
						t.Errorf("%s has the global token: %t, want %t", request.kind, !want, want)
					}
				}
				call.check(t, token, err)
				if err != nil && global != "" && strings.Contains(fmt.Sprintf("%v %#v", err, err), global) {
					t.Errorf("the error has the global token: %v", err)
				}
				last = cmp.Or(token, last)
			}
		})
	}
}

func (test *vectorCase) person(t *testing.T, call *vectorCall) (global string, options []Option) {
	claims := map[string]any{"iss": cmp.Or(test.Issuer, "https://login.example")}
	if test.Home != nil {
		claims["address"] = map[string]any{"home/region": test.Home}
	}
	maps.Copy(claims, call.Claims)
	switch {
	case test.Opaque:
		global = "opaque"
	case !test.LoggedOut:
		global = unsigned(t, claims)
	}
	if other, ok := test.WithClaims.(string); ok {
		claims["address"] = map[string]any{"home/region": other}
	}
	if test.WithClaims != nil {
		options = append(options, WithClaims(claims))
	}
	return global, options
}

func (call *vectorCall) check(t *testing.T, token *oauth2.Token, err error) {
	t.Helper()
	if err == nil {
		if call.Error != "" || token.AccessToken != call.Token {
			t.Fatalf("got the token %q, want %q or the error %q", token.AccessToken, call.Token, call.Error)
		}
		return
	}
	var refusal *Error
	if !errors.As(err, &refusal) || call.Error == "" || token != nil {
		t.Fatalf("got the error %v, want %q or the error %q", err, call.Token, call.Error)
	}
	kind := "ExequaturError"
	switch {
	case errors.Is(err, ErrLoginNeeded):
		kind = "LoginNeeded"
	case errors.Is(err, ErrUnavailable):
		kind = "Unavailable"
	}
	if kind != call.Error || call.ID != "" && refusal.ID != call.ID || !strings.Contains(err.Error(), call.Says) {
		t.Errorf("got %s %q (%v), want %s %q that says %q", kind, refusal.ID, err, call.Error, call.ID, call.Says)
	}
	compare := func(name string, got *time.Duration, want *int) {
		if want != nil && (got == nil || *got != time.Duration(*want)*time.Second) {
			t.Errorf("%s = %v, want %d s", name, got, *want)
		}
	}
	compare("RetryAfter", refusal.RetryAfter, call.RetryAfter)
	compare("MaxAge", refusal.MaxAge, call.MaxAge)
}

func TestNoOtherRegionGetsTheGlobalTokenWhateverRegionsAnswer(t *testing.T) {
	f := newFederation(t)
	global := european(t, "ada")
	try := func(service string, replies ...reply) {
		answers := map[string][]reply{"eu": replies, "us": replies, "ap": replies}
		f.play(script{Answers: answers})
		_, _ = f.client().TokenSource(t.Context(), service, global).Token() // Any outcome is allowed.
		got := map[string]bool{}
		for _, request := range f.take() {
			if request.has(global) {
				got[request.issuer] = true
			}
		}
		if !maps.Equal(got, map[string]bool{"eu": true}) {
			t.Errorf("%s, answers %+v: the global token went to %v", service, replies, got)
		}
	}
	for service := range f.vectors.Services {
		for _, first := range f.vectors.Faults {
			for _, second := range f.vectors.Faults {
				try(service, first, second)
			}
		}
	}
}
