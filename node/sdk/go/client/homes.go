package client

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// wrongSubjects is the number of subjects in a row for which an entry of the file must name the wrong region
	// before it is paused. One subject may have moved; several show a wrong file.
	wrongSubjects = 3
	// wrongPause is the time for which such an entry is not used.
	wrongPause = time.Minute
)

type digest = [sha256.Size]byte

// A homeRule says where the subjects of one identity provider are at home.
type homeRule struct {
	Fixed     string            `json:"fixed"`
	From      string            `json:"from"`
	Map       map[string]string `json:"map"`
	Missing   string            `json:"missing"`
	Otherwise *homeRule         `json:"otherwise"` // for tokens without the claim
	Services  *struct {
		Fixed string    `json:"fixed"`
		When  condition `json:"when"`
	} `json:"services"`
}

// decide returns the home region, and a name for the part of the rule that has chosen it.
func (r *homeRule) decide(claims claims, mayBeService bool) (region, part string, err error) {
	if mayBeService && r.Services != nil {
		if isService, err := r.Services.When.holds(claims); isService || err != nil {
			return r.Services.Fixed, "services", err
		}
	}
	if r.From == "" {
		return r.Fixed, "fixed", nil
	}
	values, absent := claims.homeValues(r.From)
	// A later claim counts only if the earlier ones are certainly absent.
	if absent && r.Otherwise != nil {
		return r.Otherwise.decide(claims, false)
	}
	var regions []string
	if absent {
		regions = append(regions, r.Missing)
	}
	for _, value := range values {
		regions = append(regions, r.Map[value])
	}
	if regions = slices.Compact(regions); len(regions) != 1 || regions[0] == "" {
		return "", "", errorf(nil, "the global token is not sent, because its home region is unknown: compare the "+
			"claim `%s` with `home_regions`, and get the newest file from the operators", r.From)
	}
	return regions[0], fmt.Sprintf("%q %q", r.From, values), nil
}

// A homeEntry is the part of a provider's rule that names a region.
type homeEntry struct{ issuer, part string }

// homeRegions finds home regions, and stops using entries that regions have found wrong.
type homeRegions struct {
	rules map[string]homeRule // by the provider's issuer

	mu          sync.Mutex
	wrong       map[homeEntry][]digest
	pausedUntil map[homeEntry]time.Time
}

func (h *homeRegions) find(claims claims, mayBeService bool, now time.Time) (string, homeEntry, error) {
	issuer, _ := claims["iss"].(string)
	rule, ok := h.rules[issuer]
	if !ok {
		// Anyone can write this claim, so it is quoted and shortened.
		return "", homeEntry{}, errorf(nil, "the global token is not sent, because `home_regions` does not contain "+
			"its issuer %#.200q: it has %q. Get the file from a region that accepts this provider",
			issuer, slices.Sorted(maps.Keys(h.rules)))
	}
	region, part, err := rule.decide(claims, mayBeService)
	if err != nil {
		return "", homeEntry{}, err
	}
	entry := homeEntry{issuer, part}
	h.mu.Lock()
	defer h.mu.Unlock()
	if now.Before(h.pausedUntil[entry]) {
		return "", homeEntry{}, errorf(nil, "the global token is not sent, because `%s` was not the home region of "+
			"the last %d such subjects, although `home_regions` names it: get the newest file from the operators. "+
			"The client tries again within %.0f s", region, wrongSubjects, wrongPause.Seconds())
	}
	return region, entry, nil
}

// confirm records that an entry has named the right region.
func (h *homeRegions) confirm(entry homeEntry) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.wrong, entry)
}

// doubt records that an entry has named the wrong region for a subject.
func (h *homeRegions) doubt(entry homeEntry, subject digest, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Contains(h.wrong[entry], subject) {
		h.wrong[entry] = append(h.wrong[entry], subject)
	}
	if len(h.wrong[entry]) >= wrongSubjects {
		delete(h.wrong, entry)
		h.pausedUntil[entry] = now.Add(wrongPause)
	}
}
