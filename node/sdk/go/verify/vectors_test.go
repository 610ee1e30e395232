package verify

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"
)

// vectorFile has the cases that the libraries of all languages pass. It lies outside the module, so these tests run
// only in a clone.
const vectorFile = "../../vectors/verify.json"

type vectors struct {
	Now    int64
	Config struct{ Issuer, Audience string }
	Keys   map[string]json.RawMessage
	Lists  map[string]struct{ URI, Text string }
	Cases  []vectorCase
}

type vectorCase struct {
	Name   string
	Config struct {
		AcceptUnknown bool   `json:"accept_unknown"`
		BaseURL       string `json:"base_url"`
		MaxStaleness  int64  `json:"max_staleness"`
		ProofsKept    int    `json:"proofs_kept"`
		Typ           string
	}
	Steps []vectorStep
}

type vectorStep struct {
	At                      int64
	Keys, List, Gone, Event string
	ListKeys                string `json:"list_keys"`
	Data, Claims, Expect    map[string]any
	Scopes                  []string
	Request                 *struct {
		Method, Path, Host, Authorization, Proof string
		Certificate                              []byte
	}
}

func loadVectors(t testing.TB) *vectors {
	t.Helper()
	text, err := os.ReadFile(vectorFile)
	if err != nil {
		t.Fatal(err)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	var all vectors
	if err := decoder.Decode(&all); err != nil {
		t.Fatal(err)
	}
	return &all
}

func (all *vectors) newService(c vectorCase) *service {
	s := newService(Config{
		Issuer:        all.Config.Issuer,
		Audience:      all.Config.Audience,
		Type:          c.Config.Typ,
		BaseURL:       c.Config.BaseURL,
		MaxStaleness:  time.Duration(c.Config.MaxStaleness) * time.Second,
		AcceptUnknown: c.Config.AcceptUnknown,
	})
	s.proofs = newUsedProofs(cmp.Or(c.Config.ProofsKept, proofsKept))
	return s
}

// take gives the service a document or an event. The next request shows whether it is used.
func (all *vectors) take(t testing.TB, s *service, step vectorStep, now int64) {
	from := s.home
	switch {
	case step.Keys != "":
		_ = from.takeKeys(all.Keys[step.Keys], all.Keys[cmp.Or(step.ListKeys, step.Keys)], now)
	case step.List != "":
		list := all.Lists[step.List]
		_ = from.takeList(list.URI, list.Text, from.resetCount(), now)
	case step.Gone != "":
		from.takeGone(step.Gone, now)
	case step.Event != "":
		from.takeEvent(step.Event, step.Data, now)
	default:
		t.Fatalf("a step of an unknown kind: %+v", step)
	}
}

// answer returns the result of a step in the form of its expectation.
func answer(s *service, step vectorStep, now int64) map[string]any {
	given := map[string]any{}
	var due []document
	var refusal *Refusal
	var since time.Time
	if step.Request == nil {
		var status Status
		status, due, refusal = s.statusOfClaims(step.Claims, now)
		given["answer"] = status.State
		since = status.Since
	} else {
		sent := step.Request
		verifier := Verifier{clientCertificate: func(*http.Request) []byte { return sent.Certificate }}
		header := http.Header{"Authorization": {sent.Authorization}, "Dpop": {sent.Proof}}
		shown := verifier.credentialsOf(&http.Request{Method: sent.Method, RequestURI: sent.Path, Host: sent.Host, Header: header})
		var access *Access
		if access, due, refusal = s.verify(&shown, step.Scopes, moment{now: now}); refusal == nil {
			given = describeAccess(access)
			since = access.Since
		}
	}
	if refusal != nil {
		if step.Request != nil {
			given["status"] = refusal.StatusCode()
			given["headers"] = describeHeader(refusal.Header())
		}
		given["answer"] = refusal.Reason
		since = refusal.Since
		if refusal.due != "" {
			due = append(due, refusal.due)
		}
	}
	if !since.IsZero() {
		given["since"] = since.Unix()
	}
	if len(due) > 0 {
		given["due"] = due
	}
	var decoded map[string]any
	if err := json.Unmarshal(must(json.Marshal(given)), &decoded); err != nil {
		panic(err)
	}
	return decoded
}

func describeAccess(access *Access) map[string]any {
	given := map[string]any{
		"answer":  "valid",
		"subject": access.Subject,
		"client":  access.Client,
		"scopes":  append([]string{}, slices.Sorted(slices.Values(access.Scopes))...),
		"roles":   append([]string{}, access.Roles...),
	}
	if access.RevocationsUnknown {
		given["since"] = 0
	}
	return given
}

func describeHeader(header http.Header) map[string]string {
	described := map[string]string{}
	for name := range header {
		described[cmp.Or(map[string]string{"Www-Authenticate": "WWW-Authenticate"}[name], name)] = header.Get(name)
	}
	return described
}

func TestVectors(t *testing.T) {
	all := loadVectors(t)
	for _, c := range all.Cases {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			s := all.newService(c)
			for number, step := range c.Steps {
				now := cmp.Or(step.At, all.Now)
				if step.Expect == nil {
					all.take(t, s, step, now)
				} else if given := answer(s, step, now); !reflect.DeepEqual(given, step.Expect) {
					t.Errorf("step %d:\n got %v\nwant %v", number, given, step.Expect)
				}
			}
		})
	}
}

func TestEveryReasonHasAVector(t *testing.T) {
	got := map[Reason]bool{}
	for _, c := range loadVectors(t).Cases {
		for _, step := range c.Steps {
			if answer, ok := step.Expect["answer"].(string); ok && answer != "valid" {
				got[Reason(answer)] = true
			}
		}
	}
	if want := slices.Sorted(maps.Keys(refusals)); !slices.Equal(slices.Sorted(maps.Keys(got)), want) {
		t.Errorf("the vectors have the reasons %v, want %v", got, want)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
