package verify

import (
	"encoding/json"
	"errors"
	"math"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// jsonDepthMax bounds the stack that an unverified token takes. encoding/json allows 10,000 levels, which fit in one.
const jsonDepthMax = 128

var errNotObject = errors.New("not a JSON object with unique names")

// An object is a JSON object. Its methods return zero values for members that are missing or have another type.
type object map[string]any

// parseObject reads JSON that all programs read alike (RFC 7493 section 2), into the types of encoding/json and
// [decimal].
//
// That package checks only the syntax here. Its decoder takes "EXP" for "exp" in a struct, lets the last of two members
// win, and turns every lone surrogate into U+FFFD, so that different subjects become one. The decoder of go-jose has
// the last fault too, and is too slow for every new token.
func parseObject(text []byte) (object, error) {
	if !utf8.Valid(text) || !json.Valid(text) {
		return nil, errNotObject
	}
	reader := jsonReader{rest: string(text)}
	members, ok := reader.value(1).(map[string]any)
	if !ok || reader.isAmbiguous {
		return nil, errNotObject
	}
	return members, nil
}

// A jsonReader reads a text that [json.Valid] has accepted.
type jsonReader struct {
	rest        string
	isAmbiguous bool
}

// peek returns the first byte of the next value or closing bracket.
func (r *jsonReader) peek() byte {
	for {
		switch next := r.rest[0]; next {
		case ' ', '\t', '\r', '\n', ',', ':':
			r.rest = r.rest[1:]
		default:
			return next
		}
	}
}

func (r *jsonReader) take(length int) string {
	taken := r.rest[:length]
	r.rest = r.rest[length:]
	return taken
}

// close takes a closing bracket, unless reading has stopped before it.
func (r *jsonReader) close() {
	if !r.isAmbiguous {
		r.take(1)
	}
}

// value reads the next value. After an ambiguity it reads no further, and the result has no meaning.
func (r *jsonReader) value(depth int) any {
	first := r.peek()
	if depth > jsonDepthMax && (first == '{' || first == '[') {
		r.isAmbiguous = true
		return nil
	}
	switch first {
	case '{':
		members := map[string]any{}
		for r.take(1); !r.isAmbiguous && r.peek() != '}'; {
			name := r.text()
			count := len(members)
			members[name] = r.value(depth + 1)
			r.isAmbiguous = r.isAmbiguous || len(members) == count
		}
		r.close()
		return members
	case '[':
		elements := []any{}
		for r.take(1); !r.isAmbiguous && r.peek() != ']'; {
			elements = append(elements, r.value(depth+1))
		}
		r.close()
		return elements
	case '"':
		return r.text()
	case 't':
		r.take(len("true"))
		return true
	case 'f':
		r.take(len("false"))
		return false
	case 'n':
		r.take(len("null"))
		return nil
	}
	digits := r.take(len(r.rest) - len(strings.TrimLeft(r.rest, "0123456789+-.eE")))
	number, err := strconv.ParseFloat(digits, 64)
	r.isAmbiguous = r.isAmbiguous || err != nil // It is not finite.
	if strings.ContainsAny(digits, ".eE") {
		return decimal(number)
	}
	return number
}

// A decimal is a number that is written with a fraction or an exponent. A region takes none for an index, not even 7.0.
type decimal float64

func (r *jsonReader) text() string {
	end := 1
	isEscaped := false
	for ; r.rest[end] != '"'; end++ {
		if r.rest[end] == '\\' {
			isEscaped = true
			end++
		}
	}
	quoted := r.take(end + 1)
	if !isEscaped {
		return quoted[1:end]
	}
	var text string
	r.isAmbiguous = r.isAmbiguous || hasLoneSurrogate(quoted) || json.Unmarshal([]byte(quoted), &text) != nil
	return text
}

// hasLoneSurrogate reports whether a valid JSON string has an escape that is no character.
func hasLoneSurrogate(quoted string) bool {
	for {
		at := strings.IndexByte(quoted, '\\')
		if at < 0 {
			return false
		}
		quoted = quoted[at:]
		switch first := escapedUnit(quoted); {
		case !utf16.IsSurrogate(first):
			quoted = quoted[2:]
		case utf16.DecodeRune(first, escapedUnit(quoted[6:])) == unicode.ReplacementChar:
			return true
		default:
			quoted = quoted[12:]
		}
	}
}

// escapedUnit returns the code unit of \uXXXX at the start of the text, or 0.
func escapedUnit(text string) rune {
	if !strings.HasPrefix(text, `\u`) {
		return 0
	}
	unit, _ := strconv.ParseUint(text[2:6], 16, 16) // Valid JSON has four digits here.
	return rune(unit)
}

func (o object) has(name string) bool {
	_, ok := o[name]
	return ok
}

func (o object) text(name string) string {
	text, _ := o[name].(string)
	return text
}

func (o object) object(name string) object {
	members, _ := o[name].(map[string]any)
	return members
}

// texts returns the strings of an array.
func (o object) texts(name string) []string {
	var texts []string
	elements, _ := o[name].([]any)
	for _, element := range elements {
		if text, ok := element.(string); ok {
			texts = append(texts, text)
		}
	}
	return texts
}

// number also knows the types in which other libraries hand claims to [Verifier.Status].
func (o object) number(name string) (float64, bool) {
	switch number := o[name].(type) {
	case float64:
		return number, !math.IsNaN(number)
	case decimal:
		return float64(number), true
	case int:
		return float64(number), true
	case int64:
		return float64(number), true
	case interface{ Float64() (float64, error) }:
		value, err := number.Float64()
		return value, err == nil && !math.IsNaN(value)
	}
	return 0, false
}

// seconds returns a time or a duration, limited so that sums of a few cannot overflow.
func (o object) seconds(name string) (int64, bool) {
	const limit = 1 << 53
	number, ok := o.number(name)
	return int64(max(-limit, min(number, limit))), ok
}

// index returns a whole number below size that is not negative.
func (o object) index(name string, size int) (int, bool) {
	number, ok := o.number(name)
	_, isDecimal := o[name].(decimal)
	if !ok || isDecimal || number < 0 || number >= float64(size) || number != math.Trunc(number) {
		return 0, false
	}
	return int(number), true
}
