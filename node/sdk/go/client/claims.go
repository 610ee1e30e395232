package client

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// claims are those of a global token. They are not verified, and only choose the region that verifies them.
type claims map[string]any

// claimsOfJWT returns the claims of a JWT, or nil for another token.
func claimsOfJWT(token string) claims {
	parts := strings.SplitN(token, ".", 3)
	if len(parts) < 2 {
		return nil
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	if err != nil {
		return nil
	}
	return parseClaims(payload)
}

// parseClaims returns the members of a JSON object, or nil for anything else.
func parseClaims(text []byte) claims {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber() // A float64 would make large ids equal.
	var parsed claims
	if !json.Valid(text) || decoder.Decode(&parsed) != nil {
		return nil
	}
	return parsed
}

var unescapePointer = strings.NewReplacer("~1", "/", "~0", "~")

// at returns the value at a JSON Pointer (RFC 6901). Like a region, it does not look into arrays.
func (c claims) at(pointer string) (value any, present bool) {
	value = map[string]any(c)
	for _, name := range strings.Split(pointer, "/")[1:] {
		object, _ := value.(map[string]any)
		if value, present = object[unescapePointer.Replace(name)]; !present {
			return nil, false
		}
	}
	return value, true
}

// homeValues returns the sorted values of the claim that names the home region. A claim that cannot be read has no
// values, but is not absent: the region for people without the claim must not get such a token.
func (c claims) homeValues(pointer string) (values []string, absent bool) {
	found, present := c.at(pointer)
	if !present {
		return nil, c.lacks(pointer)
	}
	switch found := found.(type) {
	case string:
		values = []string{found}
	case []any:
		for _, element := range found {
			value, ok := element.(string)
			if !ok {
				return nil, false
			}
			values = append(values, value)
		}
	case map[string]any: // Organizations with their attributes.
		for name, attributes := range found {
			if _, ok := attributes.(map[string]any); !ok {
				return nil, false
			}
			values = append(values, name)
		}
	}
	slices.Sort(values)
	return slices.Compact(values), false
}

// lacks reports whether a claim that was not found is known to be absent. It is not if a parent has another form, or
// if the provider keeps the claim elsewhere (OpenID Connect Core section 5.6.2; Entra's hasgroups).
func (c claims) lacks(pointer string) bool {
	steps := strings.Split(pointer, "/")
	for end := 2; end < len(steps); end++ {
		parent, _ := c.at(strings.Join(steps[:end], "/"))
		if _, isObject := parent.(map[string]any); parent != nil && !isObject {
			return false
		}
	}
	_, isDistributed := c.at("/_claim_names/" + steps[1])
	hasGroups := c["hasgroups"] == true || c["hasgroups"] == "true"
	return !isDistributed && (steps[1] != "groups" || !hasGroups)
}

// A condition of the federation's file tells the tokens of services from those of people.
type condition struct {
	Any        []condition `json:"any"`
	All        []condition `json:"all"`
	Not        *condition  `json:"not"`
	At         string      `json:"at"`
	OneOf      []string    `json:"one_of"`
	StartsWith string      `json:"starts_with"`
	EndsWith   string      `json:"ends_with"`
	SameAs     string      `json:"same_as"`
	Beginning  string      `json:"beginning"`
	Ending     string      `json:"ending"`

	// form has the sorted names of all members, so that one of a newer version is not overlooked.
	form string
}

func (c *condition) UnmarshalJSON(text []byte) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(text, &members); err != nil {
		return err
	}
	c.form = strings.Join(slices.Sorted(maps.Keys(members)), " ")
	type withoutMethods condition
	return json.Unmarshal(text, (*withoutMethods)(c))
}

// holds reports whether the claims meet the condition. It fails if the answer depends on an unknown form.
func (c *condition) holds(claims claims) (bool, error) {
	value, present := claims.at(c.At)
	text, isText := value.(string)
	other, otherPresent := claims.at(c.SameAs)
	otherText, otherIsText := other.(string)
	switch c.form {
	case "any":
		for _, one := range c.Any {
			if holds, err := one.holds(claims); holds || err != nil {
				return holds, err
			}
		}
		return false, nil
	case "all":
		for _, one := range c.All {
			if holds, err := one.holds(claims); !holds {
				return false, err
			}
		}
		return true, nil
	case "not":
		if c.Not != nil {
			holds, err := c.Not.holds(claims)
			return !holds && err == nil, err
		}
	case "at":
		return present, nil
	case "at one_of":
		written, ok := asWritten(value)
		return ok && slices.Contains(c.OneOf, written), nil
	case "at starts_with":
		return isText && strings.HasPrefix(text, c.StartsWith), nil
	case "at ends_with":
		return isText && strings.HasSuffix(text, c.EndsWith), nil
	case "at same_as":
		return present && otherPresent && reflect.DeepEqual(value, other), nil
	case "at ending same_as":
		return isText && otherIsText && text == otherText+c.Ending, nil
	case "at beginning same_as":
		rest, begins := strings.CutPrefix(text, c.Beginning)
		return isText && otherIsText && begins && lowerASCII(rest) == lowerASCII(otherText), nil
	}
	return false, errorf(nil, "the global token is not sent, because `home_regions` has an unknown rule, with the "+
		"members %q: update the library", c.form)
}

// lowerASCII ignores case as a region does. With [strings.EqualFold], a person whose name has "ſ" for "s" would count as
// a service, and the token would go to the region of services.
func lowerASCII(text string) string {
	return strings.Map(func(letter rune) rune {
		if 'A' <= letter && letter <= 'Z' {
			return letter - 'A' + 'a'
		}
		return letter
	}, text)
}

// asWritten returns a string, a Boolean or a number as a region's configuration writes it.
func asWritten(value any) (string, bool) {
	switch value := value.(type) {
	case string:
		return value, true
	case bool:
		return strconv.FormatBool(value), true
	case json.Number:
		if !strings.ContainsAny(value.String(), ".eE") {
			return value.String(), true
		}
		number, err := value.Float64()
		return strconv.FormatFloat(number, 'f', -1, 64), err == nil
	}
	return "", false
}
