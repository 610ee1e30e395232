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
	v, log := home.verifier(Config{Feed: &Feed{"id", "secret"}, DiscoverStandIns: true})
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

func TestUnknownKeysCauseOneFetchInTenSeconds(t *testing.T) {
	home := newRegion(t, &clock{})
	v, _ := home.verifier(Config{})
	old := home.token(nil)
	wantReason(t, v, old, accepted)
	home.change(func() { home.tokenKey = newKey() })
	home.clock.seconds.Add(9)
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

func TestTheHomeRegionDecidesAboutAStandIn(t *testing.T) {
	for _, c := range []struct {
		name      string
		inService http.HandlerFunc
		want      Reason
	}{
		{"204", answerWith(204), ReasonHomeServes},
		{"503", answerWith(503), accepted},
		{"502", answerWith(502), accepted},
		{"silence", staySilent, accepted},
		{"a closed connection", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, accepted},
		{"200", answerWith(200), ReasonUnavailable},
		{"404", answerWith(404), ReasonUnavailable},
		{"a redirect", http.RedirectHandler("http://127.0.0.1:1/", http.StatusFound).ServeHTTP, ReasonUnavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			home := newRegion(t, &clock{})
			other := newRegion(t, home.clock)
			home.handle("/in-service", c.inService)
			v, _ := home.verifier(Config{StandIns: []string{other.url + standInPath}})
			if c.name == "silence" {
				v.limits.inService = 10 * time.Millisecond
			}
			wantReason(t, v, other.standInToken(), c.want)
			home.wantCount(t, metadataPath, 0)
		})
	}
}

// evacuate returns a region that is out of service, its stand-in that serves, and a configuration that names it.
func evacuate(t *testing.T) (home, other *region, config Config) {
	home = newRegion(t, &clock{})
	other = newRegion(t, home.clock)
	home.handle("/in-service", answerWith(503))
	other.handle(standInPath+"/in-service", answerWith(204))
	return home, other, Config{StandIns: []string{other.url + standInPath}}
}

func TestATokenOfALostRegionGets401IfItsStandInServes(t *testing.T) {
	home, other, config := evacuate(t)
	v, _ := home.verifier(config)
	wantReason(t, v, home.token(nil), accepted) // An evacuated region still publishes.
	settle(t, v)

	home.handle(metadataPath, answerWith(502))
	asked := home.count("/in-service")
	v, _ = home.verifier(Config{})
	wantReason(t, v, home.token(nil), ReasonUnavailable)
	home.wantCount(t, "/in-service", asked)
	for status, want := range map[int]Reason{204: ReasonStandInServes, 503: ReasonUnavailable, 404: ReasonUnavailable} {
		other.handle(standInPath+"/in-service", answerWith(status))
		v, _ = home.verifier(config)
		wantReason(t, v, home.token(nil), want)
	}
}

func TestRequestsDoNotWaitForASilentRegionWhileItsStandInServes(t *testing.T) {
	home, other, config := evacuate(t)
	home.hold(t, metadataPath)
	v, _ := home.verifier(config)
	token := home.token(nil)
	v.limits.request = time.Millisecond
	eventually(t, "the token gets 401", func() bool { return ask(t.Context(), v, token) == ReasonStandInServes })

	v.limits.request = time.Hour
	<-v.renew(inServiceOf(v.service.home))
	<-v.renew(inServiceOf(v.service.standIns()[0]))
	asked := other.count(standInPath + "/in-service")
	home.clock.seconds.Add(1)
	wantReason(t, v, token, ReasonStandInServes)
	other.wantCount(t, standInPath+"/in-service", asked)
	home.clock.seconds.Add(1)
	wantReason(t, v, token, ReasonStandInServes)
}

func TestALearnedStandInEndsThe503Too(t *testing.T) {
	home, _, config := evacuate(t)
	home.publish(map[string]any{"stand_in_issuers": config.StandIns})
	v, _ := home.verifier(Config{DiscoverStandIns: true})
	token := home.token(nil)
	wantReason(t, v, token, accepted)
	settle(t, v)
	home.handle(metadataPath, answerWith(502))
	home.clock.seconds.Add(300)
	wantReason(t, v, token, ReasonStandInServes)
}

func TestASlowIssuerDoesNotBlockAnother(t *testing.T) {
	for _, isHomeSlow := range []bool{true, false} {
		home := newRegion(t, &clock{})
		other := newRegion(t, home.clock)
		home.handle("/in-service", answerWith(503))
		v, _ := home.verifier(Config{StandIns: []string{other.url + standInPath}})
		if isHomeSlow {
			arrived, _ := home.hold(t, metadataPath)
			go ask(t.Context(), v, home.token(nil))
			<-arrived
			wantReason(t, v, other.standInToken(), accepted)
		} else {
			arrived, _ := other.hold(t, standInPath+metadataPath)
			go ask(t.Context(), v, other.standInToken())
			<-arrived
			wantReason(t, v, home.token(nil), accepted)
		}
	}
}

func TestStandInsAreLearnedOnlyOnRequest(t *testing.T) {
	home := newRegion(t, &clock{})
	other := newRegion(t, home.clock)
	home.handle("/in-service", answerWith(503))
	const insecure = "http://us.example/for/eu"
	home.publish(map[string]any{"stand_in_issuers": []any{7, other.url, insecure, other.url + standInPath}})
	token := other.standInToken()

	plain, _ := home.verifier(Config{})
	wantReason(t, plain, home.token(nil), accepted)
	wantReason(t, plain, token, ReasonIssuer)

	v, _ := home.verifier(Config{DiscoverStandIns: true})
	wantReason(t, v, token, accepted)
	wantReason(t, v, other.token(nil), ReasonIssuer)
	wantReason(t, v, other.token(map[string]any{"iss": insecure, "exq_home": "eu"}), ReasonIssuer)

	renew := func() {
		home.clock.seconds.Add(10)
		<-v.renew(keysOf(v.service.home))
	}
	renew()
	wantReason(t, v, token, accepted)
	other.wantCount(t, standInPath+"/jwks", 1)

	serve := home.handle(metadataPath, answerWith(503))
	renew()
	wantReason(t, v, token, accepted)
	late, _ := home.verifier(Config{DiscoverStandIns: true})
	wantReason(t, late, token, ReasonUnavailable)

	home.handle(metadataPath, serve)
	home.publish(nil)
	renew()
	wantReason(t, v, token, ReasonIssuer)
}

func TestRunLearnsStandInsWithoutARequest(t *testing.T) {
	home := newRegion(t, &clock{})
	const standIn = "https://us.example/for/eu"
	home.publish(map[string]any{"stand_in_issuers": []string{standIn}})
	v, _ := home.verifier(Config{DiscoverStandIns: true})
	run(t, v)
	eventually(t, "the stand-in is known", func() bool { return v.service.issuerNamed(standIn) != nil })
	if v.Run(t.Context()) == nil {
		t.Error("a second Run has returned no error")
	}
}
