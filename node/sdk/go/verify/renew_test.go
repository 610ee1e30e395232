package verify

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestAServiceStartsDuringAnOutage(t *testing.T) {
	home := newRegion(t, &clock{})
	serve := home.handle(metadataPath, answerWith(http.StatusBadGateway))
	v, log := home.verifier(Config{Feed: &Feed{"id", "secret"}})
	settle(t, v)
	home.wantCount(t, metadataPath, 0)

	token := home.token(nil)
	wantReason(t, v, token, ReasonUnavailable)
	home.handle(metadataPath, serve)
	wantReason(t, v, token, ReasonUnavailable)
	home.wantCount(t, metadataPath, 1)
	home.clock.seconds.Add(2)
	wantReason(t, v, token, accepted)
	if !log.has("502") || !log.has("call Verifier.Run") || log.has(token) || log.has("alice") {
		t.Errorf("the log is %s", &log.text)
	}
}

func TestRequestsShareOneFetch(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	concurrently(32, func(int) { wantReason(t, v, home.token(nil), accepted) })
	for _, path := range []string{metadataPath, "/jwks", listKeysPath, listPath} {
		home.wantCount(t, path, 1)
	}
}

func TestACancelledRequestDoesNotFailTheFetch(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	arrived, release := home.hold(t, "/jwks")
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-arrived
		cancel()
	}()
	_, err := v.VerifyCredentials(ctx, Credentials{Authorization: "Bearer " + home.token(nil)})
	if reasonOf(err) != ReasonUnavailable || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want a refusal with the context's error", err)
	}
	release()
	wantReason(t, v, home.token(nil), accepted)
	home.wantCount(t, "/jwks", 1)
}

func TestWaitsAreBounded(t *testing.T) {
	home := newRegion(t, &clock{})
	home.hold(t, metadataPath)
	impatient, _ := home.verifier(Config{})
	impatient.limits.request = time.Millisecond
	wantReason(t, impatient, home.token(nil), ReasonUnavailable)

	patient, log := home.verifier(Config{})
	patient.limits.document = time.Millisecond
	wantReason(t, patient, home.token(nil), ReasonUnavailable)
	if !log.has("deadline exceeded") {
		t.Errorf("the log is %s", &log.text)
	}
}

func TestUnknownKeysCauseOneFetchInTwoSeconds(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	old := home.token(nil)
	wantReason(t, v, old, accepted)
	home.change(func() { home.tokenKey = newKey() })
	home.clock.seconds.Add(1)
	wantReason(t, v, home.token(nil), ReasonKeyUnknown)
	home.clock.seconds.Add(1)
	wantReason(t, v, home.token(nil), accepted)
	wantReason(t, v, old, ReasonKeyUnknown)
	home.wantCount(t, "/jwks", 2)
}

func TestAListWithANewKeyRenewsTheKeys(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	token := home.token(nil)
	wantReason(t, v, token, accepted)
	home.change(func() { home.listKey = newKey() })
	home.revoke()
	home.clock.seconds.Add(60)
	wantReason(t, v, token, accepted)
	settle(t, v)
	wantReason(t, v, token, ReasonRevoked)
}

func TestNoRequestWaitsForARenewal(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	wantReason(t, v, home.token(nil), accepted)
	keys, _ := home.hold(t, "/jwks")
	list, _ := home.hold(t, listPath)
	home.clock.seconds.Add(120)
	wantReason(t, v, home.token(nil), accepted)
	<-keys
	<-list
	wantReason(t, v, home.token(nil), accepted)
}

func TestKeysAreAsOldAsTheirRequest(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	arrived, release := home.hold(t, listKeysPath)
	go func() {
		<-arrived
		home.clock.seconds.Add(300)
		release()
	}()
	wantReason(t, v, home.token(nil), ReasonUnavailable)
}

func TestWhatARegionAnswers(t *testing.T) {
	oneSet := func(r *region) { r.handle("/jwks", r.serveKeys(&r.tokenKey, &r.listKey)) }
	for _, c := range []struct {
		name    string
		prepare func(home, other *region)
		want    Reason
		logged  string
	}{
		{"no second set in the metadata", func(home, _ *region) {
			oneSet(home)
			home.publish(map[string]any{"status_list_jwks_uri": nil})
		}, ReasonUnavailable, "status_list_jwks_uri"},
		{"404 for the second set", func(home, _ *region) {
			oneSet(home)
			home.handle(listKeysPath, nil)
		}, ReasonUnavailable, "status 404"},
		{"500 for the second set", func(home, _ *region) {
			oneSet(home)
			home.handle(listKeysPath, answerWith(500))
		}, ReasonUnavailable, "status 500"},
		{"an empty answer for the second set", func(home, _ *region) {
			oneSet(home)
			home.handle(listKeysPath, answerWith(200))
		}, ReasonUnavailable, "status_list_jwks_uri"},
		{"a list of the token key", func(home, _ *region) {
			unused := newKey()
			home.handle(listKeysPath, home.serveKeys(&unused))
			home.change(func() { home.listKey = home.tokenKey })
		}, ReasonUnavailable, "does not publish for lists"},
		{"another issuer", func(home, other *region) {
			home.publish(map[string]any{"issuer": other.url})
		}, ReasonUnavailable, "as it names itself"},
		{"keys at another host", func(home, other *region) {
			home.publish(map[string]any{"jwks_uri": other.url + "/jwks"})
		}, ReasonUnavailable, "expected an address below"},
		{"list keys at another host", func(home, other *region) {
			home.publish(map[string]any{"status_list_jwks_uri": home.url + "@" + strings.TrimPrefix(other.url, "http://") + "/jwks"})
		}, ReasonUnavailable, "expected an address below"},
		{"a redirect", func(home, other *region) {
			home.handle("/jwks", http.RedirectHandler(other.url+"/jwks", http.StatusFound).ServeHTTP)
		}, ReasonUnavailable, "status 302"},
		{"a list without an end", func(home, _ *region) {
			home.handle(listPath, func(w http.ResponseWriter, r *http.Request) {
				for r.Context().Err() == nil {
					w.Write(make([]byte, 1<<16))
				}
			})
		}, ReasonUnavailable, "too large"},
	} {
		t.Run(c.name, func(t *testing.T) {
			home := newRegion(t, &clock{})
			other := newRegion(t, home.clock)
			c.prepare(home, other)
			v, log := home.verifier(Config{HTTPClient: http.DefaultClient})
			wantReason(t, v, home.token(nil), c.want)
			other.wantCount(t, "/jwks", 0)
			if !log.has(c.logged) {
				t.Errorf("the log lacks %q: %s", c.logged, &log.text)
			}
		})
	}
}

func TestAListFromBeforeAResetIsFetchedAgain(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	arrived, release := home.hold(t, listPath)
	go func() {
		<-arrived
		home.revoke()
		v.service.home.takeEvent("reset", nil, v.now().Unix())
		release()
	}()
	wantReason(t, v, home.token(nil), ReasonRevoked)
}

func TestARunningServiceFollowsAFailoverAndTheReturn(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	early, key := home.token(nil), newKey()
	wantReason(t, v, early, accepted)

	home.handle("/jwks", answerWith(503))
	home.handle(listPath, answerWith(503))
	home.clock.seconds.Add(151)
	wantReason(t, v, early, ReasonUnknown)
	wantReason(t, v, home.standInToken(key), ReasonKeyUnknown)

	home.failOver(key)
	home.clock.seconds.Add(2)
	wantReason(t, v, home.standInToken(key), accepted)
	wantReason(t, v, early, ReasonStale)

	home.handle(listPath, home.serveList)
	wantReason(t, v, home.token(nil), accepted)
	home.handle("/jwks", home.serveKeys(&home.tokenKey))
	home.clock.seconds.Add(300)
	wantReason(t, v, home.standInToken(key), ReasonKeyUnknown)
}

func TestAServiceStartsWhileAStandInServes(t *testing.T) {
	home := newRegion(t, &clock{})
	key := newKey()
	home.failOver(key)
	home.handle("/revocations", answerWith(503))
	v, _ := home.verifier(Config{Feed: &Feed{"id", "secret"}})
	run(t, v)
	access := must(v.VerifyCredentials(t.Context(), Credentials{Authorization: "Bearer " + home.standInToken(key)}))
	wantReason(t, v, home.token(nil), ReasonStale)
	if _, err := v.Status(t.Context(), home.claims(nil)); reasonOf(err) != ReasonStale {
		t.Errorf("Status() = %v, want %s", err, ReasonStale)
	}
	home.clock.seconds.Add(151)
	if got := reasonOf(v.Recheck(t.Context(), access)); got != ReasonStale {
		t.Errorf("Recheck() = %s, want %s", got, ReasonStale)
	}
}

func TestOnly410ForAListMakesATokenStale(t *testing.T) {
	for status, path := range map[int]string{404: listPath, 503: listPath, 410: "/jwks"} {
		home := newRegion(t, &clock{})
		home.handle(path, answerWith(status))
		v, _ := home.verifier(Config{})
		wantReason(t, v, home.token(nil), ReasonUnavailable)
	}
}

func TestAServiceWithOnlyHomeKeysRefusesTheFailoverKey(t *testing.T) {
	home := newRegion(t, &clock{})
	key := newKey()
	home.failOver(key)
	v, _ := home.verifier(Config{HomeKeysOnly: true})
	wantReason(t, v, home.standInToken(key), ReasonUnavailable)

	// After the return, /jwks has the failover key until its window ends.
	home.handle("/jwks/home", home.serveKeys(&home.tokenKey))
	home.handle(listPath, home.serveList)
	home.clock.seconds.Add(2)
	wantReason(t, v, home.standInToken(key), ReasonKeyUnknown)
	wantReason(t, v, home.token(nil), accepted)
}
