package verify

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"

	"exequatur.example/sdk/internal/fetch"
)

const (
	// Keys are fetched again at the first age, and not used from the second. A revoked key thus ends within five
	// minutes.
	keysRenewedSeconds = 120
	keysMaxSeconds     = 300
	// A token lives for an hour at most. By then the list contains its revocation.
	eventsKeptSeconds = 2 * 3600
	// clocksApartSeconds is how far the clocks of two machines may differ.
	clocksApartSeconds = 60
)

var (
	errListKeyUnknown = errors.New("the status list is signed with a key that the issuer does not publish for lists")
	errListOvertaken  = errors.New("the feed was reset while the status list was on its way")
)

// An issuer holds what the home region or a stand-in has published, as far as it is known.
type issuer struct {
	url string
	// publisher is the region whose status lists the tokens name.
	publisher string
	// home is the name of the region for which a stand-in serves. It is empty for the home region itself.
	home string

	inService inServiceAnswers

	// mu is never held during a request, a signature check or a decompression.
	mu    sync.RWMutex
	keys  issuerKeys
	lists map[string]*statusList
	// dated has the last version of each list that had as_of.
	dated map[string]*statusList
	// The remaining fields are what the feed has said.
	asOf     int64
	resets   uint64
	reported map[string]*reportedList
}

type reportedList struct {
	marks   [listSize / 8]byte
	changed int64
}

// issuerKeys are the two key sets of an issuer, which have one age.
type issuerKeys struct {
	ofTokens, ofLists keySet
	fetched           int64
}

// areCurrent reports whether the keys may be used. They may not after the clock was set back.
func (k issuerKeys) areCurrent(now int64) bool {
	age := now - k.fetched
	return k.ofTokens != nil && -clocksApartSeconds <= age && age < keysMaxSeconds
}

// areOld reports whether the keys should be fetched again.
func (k issuerKeys) areOld(now int64) bool {
	age := now - k.fetched
	return k.ofTokens == nil || age < 0 || age >= keysRenewedSeconds
}

func newIssuer(url string) *issuer {
	return &issuer{
		url:       url,
		publisher: url,
		lists:     map[string]*statusList{},
		dated:     map[string]*statusList{},
		reported:  map[string]*reportedList{},
	}
}

// newStandIn takes an issuer such as https://us.example/for/eu, whose lists are those of https://us.example.
func newStandIn(url string) (*issuer, error) {
	const separator = "/for/"
	at := strings.LastIndex(url, separator)
	if at < 0 || at+len(separator) == len(url) {
		return nil, fmt.Errorf("%q is not the issuer of a stand-in, which ends with /for/REGION: "+
			"copy it from `stand_in_issuers` of the home region's metadata", url)
	}
	standIn := newIssuer(url)
	standIn.publisher = url[:at]
	standIn.home = url[at+len(separator):]
	return standIn, nil
}

// newLearnedStandIn takes an issuer from the metadata of the home region.
func newLearnedStandIn(url string, home *issuer) (*issuer, error) {
	if err := fetch.CheckIssuer(url); err != nil {
		return nil, err
	}
	// The loopback of a region elsewhere is not that of this machine, where any process could answer with its keys.
	isPlain := func(url string) bool { return strings.HasPrefix(strings.ToLower(url), "http:") }
	if isPlain(url) && !isPlain(home.url) {
		return nil, fmt.Errorf("the stand-in %q does not use HTTPS, although its home region does", url)
	}
	return newStandIn(url)
}

// publishes reports whether the text is the address of a status list of this issuer.
func (i *issuer) publishes(uri string) bool {
	path, isBelow := strings.CutPrefix(uri, i.publisher)
	id, isList := strings.CutPrefix(path, "/statuslists/")
	return isBelow && isList && len(id) == 16 && strings.Trim(id, "0123456789abcdef") == ""
}

func (i *issuer) knownKeys() issuerKeys {
	i.mu.RLock()
	defer i.mu.RUnlock()
	return i.keys
}

func (i *issuer) knownList(uri string) *statusList {
	i.mu.RLock()
	defer i.mu.RUnlock()
	return i.lists[uri]
}

func (i *issuer) resetCount() uint64 {
	i.mu.RLock()
	defer i.mu.RUnlock()
	return i.resets
}

// takeKeys replaces both key sets, or neither. They were requested at now.
func (i *issuer) takeKeys(ofTokens, ofLists []byte, now int64) error {
	keys := issuerKeys{fetched: now}
	var err error
	if keys.ofTokens, err = parseKeySet(ofTokens); err != nil {
		return fmt.Errorf("`jwks_uri`: %w", err)
	}
	if keys.ofLists, err = parseKeySet(ofLists); err != nil {
		return fmt.Errorf("`status_list_jwks_uri`: %w", err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = keys
	return nil
}

// takeList replaces a status list if the new version is acceptable. resets is the resetCount from before the request.
func (i *issuer) takeList(uri, text string, resets uint64, now int64) error {
	signed, err := parseSigned(text, listBytesMax)
	if err != nil {
		return fmt.Errorf("the status list is %w", err)
	}
	if signed.typ() != "statuslist+jwt" || signed.claims.text("iss") != i.publisher || signed.claims.text("sub") != uri {
		return errors.New("`typ`, `iss` or `sub` is not that of the status list at this address")
	}
	key := i.knownKeys().ofLists[signed.header.KeyID]
	if key == nil {
		return errListKeyUnknown
	}
	if !key.signs(signed) {
		return errors.New("the signature of the status list is invalid")
	}
	list, err := readStatusList(signed.claims, now)
	if err != nil {
		return err
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	// The feed's as_of vouches only for lists that were requested after its last reset.
	if resets != i.resets {
		return errListOvertaken
	}
	hasExpired := func(_ string, old *statusList) bool { return old.expires <= now }
	maps.DeleteFunc(i.lists, hasExpired)
	maps.DeleteFunc(i.dated, hasExpired)
	i.lists[uri] = list
	if list.isDated {
		i.dated[uri] = list
	}
	return nil
}

// takeEvent acts on an event of the feed, and ignores unknown names.
func (i *issuer) takeEvent(name string, data object, now int64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	switch name {
	case "reset":
		clear(i.lists)
		clear(i.reported)
		i.asOf = 0
		i.resets++
	case "as_of":
		i.asOf, _ = data.seconds("as_of") // Without a number, the feed vouches for nothing.
	case "revoked":
		uri := data.text("list")
		index, isIndex := data.index("index", listSize)
		if !isIndex || !i.publishes(uri) {
			return
		}
		list := i.reported[uri]
		if list == nil {
			list = &reportedList{}
			i.reported[uri] = list
		}
		list.marks[index/8] |= 1 << (index % 8)
		list.changed = now
		maps.DeleteFunc(i.reported, func(_ string, old *reportedList) bool { return old.changed <= now-eventsKeptSeconds })
	}
}

// statusFacts are what is known about a token at one moment. They are read together, because the feed's as_of must
// not be newer than the events and the list that it vouches for.
type statusFacts struct {
	keys        issuerKeys
	list, dated *statusList
	feedAsOf    int64
	isReported  bool
}

func (i *issuer) statusFacts(uri string, index int) statusFacts {
	i.mu.RLock()
	defer i.mu.RUnlock()
	reported := i.reported[uri]
	return statusFacts{
		keys:       i.keys,
		list:       i.lists[uri],
		dated:      i.dated[uri],
		feedAsOf:   i.asOf,
		isReported: reported != nil && reported.marks[index/8]>>(index%8)&1 == 1,
	}
}

// knownUntil returns the time up to which every revocation is known, or 0.
func (i *issuer) knownUntil() int64 {
	i.mu.RLock()
	defer i.mu.RUnlock()
	var oldest *statusList
	for _, list := range i.lists {
		if oldest == nil || list.asOf < oldest.asOf {
			oldest = list
		}
	}
	if oldest == nil {
		return i.asOf
	}
	return max(i.asOf, oldest.asOf)
}
