package verify

import (
	"fmt"
	"log/slog"
	"testing"
)

func TestMetadataNamesOnlyFewStandInsAndNoneOnThisMachine(t *testing.T) {
	log := &logBuffer{}
	v := must(New(Config{
		Issuer: "https://eu.example", Audience: testAudience, DiscoverStandIns: true,
		Logger: slog.New(slog.NewTextHandler(log, nil)),
	}))
	names := []any{"http://127.0.0.1:9000/for/eu", "HTTP://localhost/for/eu"}
	for number := range learnedStandInsMax + 1 {
		names = append(names, fmt.Sprintf("https://%d.example/for/eu", number))
	}
	v.discoverStandIns(object{"stand_in_issuers": names})
	for index, name := range names {
		want := 2 <= index && index < 2+learnedStandInsMax
		if got := v.service.issuerNamed(name.(string)) != nil; got != want {
			t.Errorf("%s is accepted: %v, want %v", name, got, want)
		}
	}
	for _, warning := range []string{"does not use HTTPS", "further stand-ins", "call Verifier.Run"} {
		if !log.has(warning) {
			t.Errorf("the log lacks %q: %s", warning, &log.text)
		}
	}
}
