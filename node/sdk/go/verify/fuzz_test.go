package verify

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// FuzzRequest changes the requests of the vectors. The fuzzer has no key, so a token that passes must have a payload
// of theirs.
func FuzzRequest(f *testing.F) {
	all := loadVectors(f)
	signed := map[string]bool{}
	for _, c := range all.Cases {
		for _, step := range c.Steps {
			if sent := step.Request; sent != nil {
				f.Add(sent.Authorization, sent.Proof, sent.Path)
				if parts := strings.Split(sent.Authorization, "."); len(parts) == 3 {
					payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
					signed[string(payload)] = true
				}
			}
		}
	}
	s := all.newService(vectorCase{})
	all.take(f, s, vectorStep{Keys: "region"}, all.Now)
	all.take(f, s, vectorStep{List: "list"}, all.Now)
	f.Fuzz(func(t *testing.T, authorization, proof, target string) {
		shown := Credentials{Authorization: authorization, Proof: proof, Method: "GET", Target: target}
		access, _, refusal := s.verify(&shown, nil, moment{now: all.Now})
		switch {
		case (access == nil) == (refusal == nil):
			t.Fatal("there is not exactly one of access and refusal")
		case access != nil && !signed[string(access.token.payload)]:
			t.Fatalf("a payload that nobody has signed is accepted: %q", access.token.payload)
		}
	})
}

// FuzzDocument gives any text to the readers of what a region sends. JSON that they accept must mean the same to
// encoding/json.
func FuzzDocument(f *testing.F) {
	all := loadVectors(f)
	for _, keys := range all.Keys {
		f.Add([]byte(keys))
	}
	f.Add([]byte(`{"exp":9e9,"ttl":60,"status_list":{"bits":1,"lst":"eNrbuRgAAhcBXQ"},"x":"\ud83d\ude00"}`))
	f.Add([]byte(` {"a" : [true, false, null, -1.5e+3, [], {}], "\\\"": "\n", "": ""} `))
	f.Add([]byte("event: revoked\ndata: {\"list\":\"https://eu.example/statuslists/00000000000000ab\",\"index\":7}\n\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		from := newIssuer("https://eu.example")
		_ = from.takeKeys(text, text, all.Now)
		_ = readEvents(bytes.NewReader(text), func() {}, func(e event) { from.takeEvent(e.name, e.data, all.Now) })
		members, err := parseObject(text)
		if err != nil {
			return
		}
		if list, err := readStatusList(members, all.Now); err == nil {
			list.isValid(len(text))
		}
		var standard map[string]any
		if err := json.Unmarshal(text, &standard); err != nil || !reflect.DeepEqual(standard, withFloats(map[string]any(members))) {
			t.Fatalf("got %v, but encoding/json reads %v and %v", members, standard, err)
		}
	})
}
