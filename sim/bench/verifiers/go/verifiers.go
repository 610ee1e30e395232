package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"exequatur.example/sdk/verify"
	"github.com/coreos/go-oidc/v3/oidc"
)

var errRefused = errors.New("a token is refused")

// A timer verifies tokens one after the other, and returns the time for all. It fails with errRefused unless it has
// accepted each.
type timer func(tokens []string) (time.Duration, error)

// A pair is our verifier in one language, and the one that it is compared with.
type pair struct {
	language     string
	ours, theirs timer
	versions     map[string]string
	stop         func()
}

func startGo(issuer string, _ options) (*pair, error) {
	ctx := context.Background()
	ours, err := verify.New(verify.Config{Issuer: issuer, Audience: audience})
	if err != nil {
		return nil, err
	}
	provider, err := oidc.NewProvider(ctx, issuer)
	if err != nil {
		return nil, err
	}
	theirs := provider.Verifier(&oidc.Config{ClientID: audience, SupportedSigningAlgs: algorithms})
	return &pair{
		language: "go",
		ours: goTimer(func(request *http.Request, _ string) (string, error) {
			access, err := ours.Verify(ctx, request)
			if err != nil {
				return "", err
			}
			return access.Subject, nil
		}),
		theirs: goTimer(func(_ *http.Request, token string) (string, error) {
			verified, err := theirs.Verify(ctx, token)
			if err != nil {
				return "", err
			}
			return verified.Subject, nil
		}),
		versions: map[string]string{
			"go":      runtime.Version(),
			"go_oidc": moduleVersion("github.com/coreos/go-oidc/v3"),
			"go_jose": moduleVersion("github.com/go-jose/go-jose/v4"),
		},
		stop: func() {},
	}, nil
}

func goTimer(subjectOf func(*http.Request, string) (string, error)) timer {
	return func(tokens []string) (time.Duration, error) {
		requests := make([]*http.Request, len(tokens))
		for i, token := range tokens {
			requests[i] = httptest.NewRequest(http.MethodGet, "/orders", nil)
			requests[i].Header.Set("Authorization", "Bearer "+token)
		}
		start := time.Now()
		for i, token := range tokens {
			subject, err := subjectOf(requests[i], token)
			if err != nil {
				return 0, fmt.Errorf("%w: %w", errRefused, err)
			}
			if subject == "" {
				return 0, errors.New("the result has no subject")
			}
		}
		return time.Since(start), nil
	}
}

func moduleVersion(path string) string {
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, module := range build.Deps {
			if module.Path == path {
				return module.Version
			}
		}
	}
	return "unknown"
}

// startJava starts one JVM for both decoders. Decoders.java describes the lines that it reads and writes.
func startJava(issuer string, o options) (*pair, error) {
	// The serial collector stops the decoder that has filled the heap, and does no work beside the other one.
	jvm := exec.Command("java", "-XX:+UseSerialGC", "-Xms256m", "-Xmx256m", "-XX:+AlwaysPreTouch",
		"-jar", o.jar, issuer, audience)
	jvm.Stderr = os.Stderr
	input := must(jvm.StdinPipe())
	output := bufio.NewReader(must(jvm.StdoutPipe()))
	if err := jvm.Start(); err != nil {
		return nil, err
	}
	readLine := func() (string, error) {
		line, err := output.ReadString('\n')
		if err != nil {
			return "", fmt.Errorf("the JVM does not answer: %w", err)
		}
		return strings.TrimSpace(line), nil
	}
	javaTimer := func(name string) timer {
		return func(tokens []string) (time.Duration, error) {
			if _, err := fmt.Fprintln(input, name, strings.Join(tokens, " ")); err != nil {
				return 0, fmt.Errorf("the JVM does not read: %w", err)
			}
			line, err := readLine()
			if err != nil {
				return 0, err
			}
			if reason, isRefused := strings.CutPrefix(line, "refused "); isRefused {
				return 0, fmt.Errorf("%w: %s", errRefused, reason)
			}
			nanoseconds, err := strconv.ParseInt(line, 10, 64)
			return time.Duration(nanoseconds), err
		}
	}
	decoders := &pair{language: "java", ours: javaTimer("ours"), theirs: javaTimer("theirs")}
	decoders.stop = func() {
		// Neither result matters: a JVM that has failed has already said why.
		_ = jvm.Process.Kill()
		_ = jvm.Wait()
	}
	line, err := readLine()
	if err == nil {
		err = json.Unmarshal([]byte(line), &decoders.versions)
	}
	if err != nil {
		decoders.stop()
		return nil, fmt.Errorf("cannot read the versions of the JVM's libraries: %w", err)
	}
	return decoders, nil
}
