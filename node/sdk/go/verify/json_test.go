package verify

import (
	"bytes"
	"encoding/json"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

func nested(depth int) string {
	return `{"a":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) + "}"
}

// FuzzJSON compares parseObject with encoding/json, in what it refuses as well as in what it reads.
func FuzzJSON(f *testing.F) {
	for _, text := range []string{
		` {"a" : [true, false, null, -1.5e+3, [], {}], "\\\"": "\n\/", "": ""} `,
		`{"a":1,"\u0061":2}`, `{"a":{"a":1},"b":[{"a":null,"a":null}]}`, `{"a":1,"A":1}`,
		`{"a":"\ud83d\ude00 \\ud800 \ufffd \\"}`, `{"a":"\ud800"}`, `{"\uDC00\uD800":0}`, `{"a":"\ud800\\udc00"}`,
		`{"a":"\ud800\ud800\udc00"}`, "{\"a\":\"\xed\xa0\x80\"}", "\ufeff{}",
		`{"a":[-0,0.1E-400,9007199254740993,1e308]}`, `{"a":-1e309}`, `{"a":01}`,
		`null`, `7`, `[]`, `{}{}`, ``, nested(jsonDepthMax), nested(jsonDepthMax + 1),
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var want map[string]any
		isAcceptable := json.Unmarshal(text, &want) == nil && want != nil && isPortable(text)
		got, err := parseObject(text)
		if (err == nil) != isAcceptable || err == nil && !reflect.DeepEqual(withFloats(map[string]any(got)), want) {
			t.Fatalf("got %v and %v, want %v if it is acceptable, which is %v", got, err, want, isAcceptable)
		}
	})
}

// withFloats replaces each decimal by the float64 that encoding/json reads.
func withFloats(value any) any {
	switch value := value.(type) {
	case decimal:
		return float64(value)
	case []any:
		for index, element := range value {
			value[index] = withFloats(element)
		}
	case map[string]any:
		for name, member := range value {
			value[name] = withFloats(member)
		}
	}
	return value
}

// escapes matches each escape of valid JSON. Its group is a lone surrogate.
var escapes = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)|\\.`)

// isPortable checks valid JSON for what encoding/json tolerates, without any code of jsonReader.
func isPortable(text []byte) bool {
	for _, escape := range escapes.FindAllSubmatch(text, -1) {
		if escape[1] != nil {
			return false
		}
	}
	return utf8.Valid(text) && isPlain(json.NewDecoder(bytes.NewReader(text)), 1)
}

// isPlain reports whether the next value has unique names, and is not too deep.
func isPlain(tokens *json.Decoder, depth int) bool {
	first, err := tokens.Token()
	opening, isNested := first.(json.Delim)
	if !isNested {
		return err == nil
	}
	names := map[json.Token]bool{}
	for tokens.More() {
		if opening == '{' {
			name := must(tokens.Token())
			if names[name] {
				return false
			}
			names[name] = true
		}
		if !isPlain(tokens, depth+1) {
			return false
		}
	}
	must(tokens.Token())
	return depth <= jsonDepthMax
}
