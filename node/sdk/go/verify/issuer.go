package verify

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
)

const (
	// Keys are fetched again at the first age, and not used from the second. A revoked key thus ends within five
	// minutes.
	keysRenewedSeconds = 120
	keysMaxSeconds     = 300
	// A token lives for an hour at most. By then the list contains its revocation.
	eventsKeptSeconds = 2 * 3600
	// The answer 410 to a list counts for this long. The region serves the same list again after its return.
	goneSeconds = 5
	// clocksApartSeconds is how far the clocks of two machines may differ.
	clocksApartSeconds = 60
)

var (
	errListKeyUnknown = errors.New("the status list is signed with a key that the issuer does not publish for lists")
	errListOvertaken  = errors.New("the feed was reset while the status list was on its way")
)

// An issuer holds what the region has published, as far as it is known.
type issuer struct {
	url string

	// mu is never held during a request, a signature check or a decompression.
	mu    sync.RWMutex
	keys  issuerKeys
	lists map[string]*statusList
	// dated has the last version of each list that had as_of.
	dated map[string]*statusList
	// gone has the lists whose address has answered 410, and the time of that answer.
	gone map[string]int64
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
		url:      url,
		lists:    map[string]*statusList{},
		dated:    map[string]*statusList{},
		gone:     map[string]int64{},
		reported: map[string]*reportedList{},
	}
}

// keysDocument returns the name under which the keys are fetched.
func (i *issuer) keysDocument() document { return document(i.url) }

// publishes reports whether the text is the address of a status list of this issuer.
func (i *issuer) publishes(uri string) bool {
	path, isBelow := strings.CutPrefix(uri, i.url)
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
		return fmt.Errorf("the keys of tokens: %w", err)
	}
	if keys.ofLists, err = parseKeySet(ofLists); err != nil {
		return fmt.Errorf("`status_list_jwks_uri`: %w", err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	// Lists end with their key. Otherwise a stand-in could sign one with a key of its own that outlasts the failover.
	isDisowned := func(_ string, list *statusList) bool { return !keys.ofLists.contains(list.key) }
	maps.DeleteFunc(i.lists, isDisowned)
	maps.DeleteFunc(i.dated, isDisowned)
	i.keys = keys
	return nil
}

// takeList replaces a status list if the new version is acceptable. resets is the resetCount from before the request.
func (i *issuer) takeList(uri, text string, resets uint64, now int64) error {
	signed, err := parseSigned(text, listBytesMax)
	if err != nil {
		return fmt.Errorf("the status list is %w", err)
	}
	if signed.typ() != "statuslist+jwt" || signed.claims.text("iss") != i.url || signed.claims.text("sub") != uri {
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
	list.key = key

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
	delete(i.gone, uri)
	return nil
}

// takeGone records that the address of a list has answered 410, as it does while a stand-in serves.
func (i *issuer) takeGone(uri string, now int64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.gone, func(_ string, answered int64) bool { return answered+goneSeconds <= now })
	i.gone[uri] = now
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
	// isGone is true if the address of the list has answered 410 a moment ago.
	isGone bool
}

func (i *issuer) statusFacts(uri string, index int, now int64) statusFacts {
	i.mu.RLock()
	defer i.mu.RUnlock()
	reported := i.reported[uri]
	gone, wasGone := i.gone[uri]
	return statusFacts{
		keys:       i.keys,
		list:       i.lists[uri],
		dated:      i.dated[uri],
		feedAsOf:   i.asOf,
		isReported: reported != nil && reported.marks[index/8]>>(index%8)&1 == 1,
		isGone:     wasGone && gone <= now && now < gone+goneSeconds,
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
