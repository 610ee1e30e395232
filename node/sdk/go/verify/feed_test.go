package verify

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A feedStream is one connection to the feed. Closing send ends it.
type feedStream struct {
	request *http.Request
	send    chan string
}

func (r *region) serveFeed() <-chan feedStream {
	streams := make(chan feedStream, 8)
	r.handle("/revocations", func(w http.ResponseWriter, request *http.Request) {
		stream := feedStream{request, make(chan string, 8)}
		w.(http.Flusher).Flush()
		streams <- stream
		for {
			select {
			case text, isOpen := <-stream.send:
				if !isOpen {
					return
				}
				fmt.Fprint(w, text)
				w.(http.Flusher).Flush()
			case <-request.Context().Done():
				return
			}
		}
	})
	return streams
}

func TestTheFeedRevokesAndResumes(t *testing.T) {
	home := newRegion(t, &clock{})
	streams := home.serveFeed()
	// The client's own time limit must not end the stream.
	v, _ := home.verifier(Config{Feed: &Feed{"orders:api", "a+b"}, HTTPClient: &http.Client{Timeout: time.Nanosecond}})
	run(t, v)
	first := <-streams
	if v.Run(t.Context()) == nil {
		t.Error("a second Run has returned no error")
	}
	id, secret, _ := first.request.BasicAuth()
	if id != "orders%3Aapi" || secret != "a%2Bb" || first.request.Header.Get("Last-Event-ID") != "" {
		t.Errorf("the first request has %v", first.request.Header)
	}
	token := home.token(nil)
	wantReason(t, v, token, accepted)

	first.send <- fmt.Sprintf(": hello\r\n\r\nevent: revoked\r\nid: a-1\r\ndata: {\"list\":%q,\"index\":7}\r\n\r\n", home.url+listPath)
	eventually(t, "the token is refused", func() bool { return ask(t.Context(), v, token) == ReasonRevoked })
	home.wantCount(t, listPath, 1)

	later := v.now().Add(time.Second)
	first.send <- fmt.Sprintf("event: as_of\nid: a-2\ndata: {\"as_of\":%d}\n\nevent: reset\nid: cut\ndata: {}\n", later.Unix())
	close(first.send)
	second := <-streams
	if got := second.request.Header.Get("Last-Event-ID"); got != "a-2" || !v.AsOf().Equal(later) {
		t.Errorf("the feed resumes after %q, as of %v", got, v.AsOf())
	}
}

func TestASilentFeedIsOpenedAgain(t *testing.T) {
	home := newRegion(t, &clock{})
	home.handle("/revocations", func(w http.ResponseWriter, request *http.Request) {
		w.(http.Flusher).Flush()
		staySilent(w, request)
	})
	v, log := home.verifier(Config{Feed: &Feed{"id", "secret"}})
	v.limits.feedSilence = 50 * time.Millisecond
	run(t, v)
	eventually(t, "the feed is opened again", func() bool { return home.count("/revocations") > 1 && log.has("nothing has arrived") })
}

func TestTheFeedsSecretStaysWithTheIssuer(t *testing.T) {
	home := newRegion(t, &clock{})
	other := newRegion(t, home.clock)
	home.publish(map[string]any{"revocation_feed_endpoint": other.url + "/revocations"})
	home.handle("/revocations", http.RedirectHandler(other.url+"/revocations", http.StatusTemporaryRedirect).ServeHTTP)
	v, log := home.verifier(Config{Feed: &Feed{"id", "hunter2"}})
	run(t, v)
	eventually(t, "the address is refused", func() bool { return log.has("expected an address below") })
	home.publish(nil)
	eventually(t, "the redirect is refused", func() bool { return log.has("status 307") })
	home.handle("/revocations", answerWith(http.StatusUnauthorized))
	eventually(t, "the log names the cause", func() bool { return log.has("introspect_as") })
	other.wantCount(t, "/revocations", 0)
	if log.has("hunter2") {
		t.Error("the log has the secret")
	}
}

func TestAnUnreadableEventEndsTheStream(t *testing.T) {
	for name, text := range map[string]string{
		"no JSON":     "data: {\n\n",
		"a long line": ":" + strings.Repeat("x", eventBytesMax) + "\n\n",
		"many lines":  strings.Repeat("data:\n", eventBytesMax) + "data: {}\n\n",
	} {
		take := func(event) { t.Errorf("%s: an event is taken", name) }
		if readEvents(strings.NewReader(text+"event: as_of\ndata: {}\n\n"), func() {}, take) == nil {
			t.Errorf("%s: there is no error", name)
		}
	}
}
