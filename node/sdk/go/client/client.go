package client

import (
	"cmp"
	"container/list"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"exequatur.example/sdk/internal/fetch"
)

// DefaultCacheSize is the number of tokens that a [Client] keeps, unless [Config] sets another.
const DefaultCacheSize = 10_000

// Config describes an application. Federation and Credentials are required.
type Config struct {
	// Federation is the content of the file that `exequatur config export` writes.
	Federation []byte

	// Credentials has the client's registration in each region, by the region's name.
	Credentials map[string]Credentials

	// Services maps the resources that people of other regions use to the names of their regions. Any other
	// resource belongs to the person's home region.
	Services map[string]string

	// ProofKey is a private key with an Algorithm. If it is set, all tokens are bound to it (DPoP, RFC 9449), and
	// only [Source.Transport] can present them. It must be the key of global tokens that are bound.
	ProofKey *jose.JSONWebKey

	// Observe receives the outcome of each request for a token of the home region, for the report of a drill.
	// It is called from several goroutines, and the token waits for it.
	Observe func(Attempt)

	// HTTPClient supplies the Transport and the Timeout of requests to regions, for example for a private
	// certificate authority. Redirects are never followed. The default is a copy of [http.DefaultTransport]
	// with HTTP2.SendPingTimeout. Set that in another transport too, or a dead connection hides a region's return.
	HTTPClient *http.Client

	// CacheSize is the number of tokens that are kept. The one that was not used for the longest time is dropped
	// first. Zero means [DefaultCacheSize].
	CacheSize int
}

// Format prints only the names of the regions, whatever the verb is.
func (c Config) Format(out fmt.State, _ rune) {
	fmt.Fprintf(out, "configuration for %q", slices.Sorted(maps.Keys(c.Credentials)))
}

// LogValue keeps secrets and keys out of structured logs.
func (c Config) LogValue() slog.Value {
	return slog.GroupValue(slog.Any("regions", slices.Sorted(maps.Keys(c.Credentials))))
}

// Credentials are those of a client in one region: its ID, and either a Secret or a Key.
type Credentials struct {
	ID string

	// Secret is sent in the header Authorization (client_secret_basic).
	Secret string

	// Key is a private key with an Algorithm and a KeyID, which signs a new assertion for each request
	// (private_key_jwt). Its Key may be a [jose.OpaqueSigner].
	Key *jose.JSONWebKey
}

// Format prints only the ID, whatever the verb is.
func (c Credentials) Format(out fmt.State, _ rune) { fmt.Fprintf(out, "credentials of %q", c.ID) }

// LogValue keeps the secret and the key out of structured logs.
func (c Credentials) LogValue() slog.Value { return slog.StringValue(fmt.Sprint(c)) }

// An Attempt is one try to get a token. As JSON, it is a line for `exequatur drill report --clients`.
type Attempt struct {
	// Client is the client's id in the home region.
	Client string
	At     time.Time
	// Served is true if a token was issued, and false if the region was unavailable. Refusals are not reported.
	Served bool
}

// MarshalJSON writes the members client, at (in seconds since 1970) and served.
func (a Attempt) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]any{"client": a.Client, "at": float64(a.At.UnixMilli()) / 1000, "served": a.Served})
}

// timing has the clock and the time limits, which tests replace.
type timing struct {
	now     func() time.Time
	request time.Duration // for any answer
}

// A Client is an application with its credentials, and the tokens that it keeps. Create one for the whole process.
// It is safe for concurrent use.
type Client struct {
	regions  map[string]*region
	homes    *homeRegions
	services map[string]string
	prover   signer // nil without DPoP
	observe  func(Attempt)
	cache    *cache
	timing   *timing
}

// federationFile is what `exequatur config export` writes.
type federationFile struct {
	Regions map[string]struct {
		Issuer string `json:"issuer"`
	} `json:"regions"`
	HomeRegions map[string]homeRule `json:"home_regions"`
}

// New checks the configuration and returns a client. It sends no request, so an application starts during an outage.
func New(config Config) (*Client, error) {
	client, err := newClient(config)
	if err != nil {
		return nil, fmt.Errorf("exequatur: %w", err)
	}
	return client, nil
}

func newClient(config Config) (*Client, error) {
	file, err := parseFederation(config.Federation)
	if err != nil {
		return nil, fmt.Errorf("Config.Federation is not the output of `exequatur config export`: %w", err)
	}
	if len(config.Credentials) == 0 {
		return nil, errors.New("Config.Credentials is empty: add the client's registration in at least one region")
	}
	if config.CacheSize < 0 {
		return nil, fmt.Errorf("Config.CacheSize is %d: expected a positive number, or 0", config.CacheSize)
	}
	names := slices.Sorted(maps.Keys(config.Credentials))
	for _, name := range slices.Concat(names, slices.Sorted(maps.Values(config.Services))) {
		if _, ok := file.Regions[name]; !ok {
			return nil, fmt.Errorf("%q is not a region of the federation, which has %q",
				name, slices.Sorted(maps.Keys(file.Regions)))
		}
	}
	timing := &timing{now: time.Now, request: 10 * time.Second}
	client := &Client{
		regions: map[string]*region{},
		homes: &homeRegions{
			rules:       file.HomeRegions,
			wrong:       map[homeEntry][]digest{},
			pausedUntil: map[homeEntry]time.Time{},
		},
		services: maps.Clone(config.Services),
		observe:  config.Observe,
		cache: &cache{
			capacity: cmp.Or(config.CacheSize, DefaultCacheSize),
			timing:   timing,
			entries:  map[cacheKey]*list.Element{},
		},
		timing: timing,
	}
	if config.ProofKey != nil {
		client.prover, err = newSigner(config.ProofKey, (&jose.SignerOptions{EmbedJWK: true}).WithType("dpop+jwt"))
		if err != nil {
			return nil, fmt.Errorf("Config.ProofKey cannot sign: %w", err)
		}
	}
	for _, name := range names {
		if err := client.addRegion(name, file, &config); err != nil {
			return nil, fmt.Errorf("the region %q: %w", name, err)
		}
	}
	return client, nil
}

func parseFederation(text []byte) (*federationFile, error) {
	var file federationFile
	if err := json.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	if file.Regions == nil || file.HomeRegions == nil {
		return nil, errors.New("it lacks `regions` or `home_regions`")
	}
	for issuer, rule := range file.HomeRegions {
		if !strings.HasPrefix(rule.From, "/") && (rule.From != "" || rule.Fixed == "") {
			return nil, fmt.Errorf("the rule for %q has neither `fixed` nor a JSON Pointer in `from`", issuer)
		}
	}
	return &file, nil
}

func (c *Client) addRegion(name string, file *federationFile, config *Config) error {
	own := config.Credentials[name]
	if own.ID == "" || (own.Secret == "") == (own.Key == nil) {
		return errors.New("its Credentials need an ID, and either a Secret or a Key")
	}
	var key signer
	if own.Key != nil {
		var err error
		if key, err = newSigner(own.Key, (&jose.SignerOptions{}).WithType("client-authentication+jwt")); err != nil {
			return fmt.Errorf("the Key of its Credentials cannot sign: %w", err)
		}
	}
	issuer := file.Regions[name].Issuer
	if err := fetch.CheckIssuer(issuer); err != nil {
		return err
	}
	authenticate := func(request *http.Request, form url.Values) error {
		if key == nil {
			fetch.SetBasicAuth(request, own.ID, own.Secret)
			return nil
		}
		assertion, err := key.assertion(own.ID, issuer, c.timing.now())
		form.Set("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer")
		form.Set("client_assertion", assertion)
		return err
	}
	c.regions[name] = &region{
		name:         name,
		issuer:       issuer,
		clientID:     own.ID,
		authenticate: authenticate,
		prover:       c.prover,
		http:         fetch.New(config.HTTPClient),
		timing:       c.timing,
	}
	return nil
}

func (c *Client) region(name string) (*region, error) {
	if region, ok := c.regions[name]; ok {
		return region, nil
	}
	return nil, errorf(nil, "the client has no credentials in the region `%s`: add them to Config.Credentials", name)
}

// report passes the outcome of an attempt to the observer.
func (c *Client) report(home *region, err error) {
	if c.observe != nil && (err == nil || errors.Is(err, ErrUnavailable)) {
		c.observe(Attempt{Client: home.clientID, At: c.timing.now(), Served: err == nil})
	}
}

// Format prints only the names of the regions, whatever the verb is.
func (c *Client) Format(out fmt.State, _ rune) {
	fmt.Fprintf(out, "client of %q", slices.Sorted(maps.Keys(c.regions)))
}
