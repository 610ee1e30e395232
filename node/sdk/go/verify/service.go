package verify

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// A document is something that an issuer publishes. The zero value is none.
type document struct {
	issuer *issuer
	kind   documentKind
	// url is the address of a list or of /in-service. For the keys, it is the issuer.
	url string
}

type documentKind int

const (
	kindKeys documentKind = iota + 1
	kindList
	kindInService
)

func keysOf(from *issuer) document { return document{from, kindKeys, from.url} }

func inServiceOf(from *issuer) document {
	return document{from, kindInService, from.url + "/in-service"}
}

func (r reference) document() document { return document{r.issuer, kindList, r.list} }

// A moment is the time of a decision in seconds since 1970, with the documents that its request has waited for.
type moment struct {
	now int64
	// began is the time at which the request arrived.
	began int64
	tried []document
}

// A service decides about requests. It reads no clock and no socket: it is given documents, and names those that are
// due.
type service struct {
	home               *issuer
	configured         map[string]*issuer
	configuredStandIns []*issuer
	// learned has the stand-ins of the home region's metadata. It is nil until that was read.
	learned           atomic.Pointer[map[string]*issuer]
	discoversStandIns bool

	audience, typ, baseURL string
	maxStaleness           time.Duration
	acceptUnknown          bool

	tokens tokenCache
	proofs *usedProofs
}

func newService(config Config) (*service, error) {
	home := newIssuer(config.Issuer)
	s := &service{
		home:              home,
		configured:        map[string]*issuer{},
		discoversStandIns: config.DiscoverStandIns,
		audience:          config.Audience,
		typ:               normalType(cmp.Or(config.Type, "at+jwt")),
		baseURL:           strings.TrimRight(cmp.Or(config.BaseURL, origin(config.Audience)), "/"),
		maxStaleness:      config.MaxStaleness,
		acceptUnknown:     config.AcceptUnknown,
		tokens:            tokenCache{kept: cmp.Or(config.TokensKept, defaultTokensKept), tokens: map[digest]*token{}},
		proofs:            newUsedProofs(proofsKept),
	}
	for _, name := range config.StandIns {
		standIn, err := newStandIn(name)
		if err != nil {
			return nil, err
		}
		if s.configured[name] == nil {
			s.configured[name] = standIn
			s.configuredStandIns = append(s.configuredStandIns, standIn)
		}
	}
	s.configured[home.url] = home
	return s, nil
}

func origin(audience string) string {
	address, err := url.Parse(audience)
	if err != nil || address.Host == "" {
		return ""
	}
	return address.Scheme + "://" + address.Host
}

func (s *service) issuerNamed(name string) *issuer {
	if found := s.configured[name]; found != nil {
		return found
	}
	if learned := s.learned.Load(); learned != nil {
		return (*learned)[name]
	}
	return nil
}

// standIns returns the configured stand-ins in their order, and then the learned ones.
func (s *service) standIns() []*issuer {
	all := slices.Clone(s.configuredStandIns)
	if learned := s.learned.Load(); learned != nil {
		for _, name := range slices.Sorted(maps.Keys(*learned)) {
			if s.configured[name] == nil {
				all = append(all, (*learned)[name])
			}
		}
	}
	return all
}

// takeStandIns replaces the learned stand-ins. Those that remain keep their documents.
func (s *service) takeStandIns(named map[string]*issuer) {
	learned := maps.Clone(named)
	for name := range learned {
		learned[name] = cmp.Or(s.issuerNamed(name), learned[name])
	}
	s.learned.Store(&learned)
}

// refuseIssuer refuses a token whose issuer is not known. The home region's metadata may yet name it as a stand-in.
func (s *service) refuseIssuer(name string) *Refusal {
	switch {
	case !s.discoversStandIns || !strings.Contains(name, "/for/"):
		return refuse(ReasonIssuer)
	case s.learned.Load() == nil:
		return unavailable(keysOf(s.home))
	}
	return &Refusal{Reason: ReasonIssuer, due: keysOf(s.home)}
}

// verify returns who sends a request, and the documents that should be renewed.
func (s *service) verify(shown *Credentials, scopes []string, at moment) (*Access, []document, *Refusal) {
	scheme, text := splitAuthorization(shown.Authorization)
	if scheme == "" || text == "" {
		return nil, nil, refuse(ReasonMissing)
	}
	access, due, refusal := s.verifyToken(scheme, text, shown, scopes, at)
	if refusal != nil {
		refusal.scheme = scheme
	}
	return access, due, refusal
}

// referToStandIn turns the 503 for a token of the home region into 401 if that is out of service and a stand-in serves.
//
// Clients replace a token only after 401. The answers of /in-service count as of the arrival of the request, because
// they would be too old after its wait for a silent region.
func (s *service) referToStandIn(refusal *Refusal, at moment) *Refusal {
	if refusal.issuer != s.home {
		return refusal
	}
	standIns := s.standIns()
	home := s.home.inService.last(at)
	if len(standIns) == 0 || home.isRecent && home.serves {
		return refusal
	}
	var questions []document
	if !home.isRecent {
		questions = append(questions, inServiceOf(s.home))
	}
	var wasLost, isLost bool
	for _, standIn := range standIns {
		other := standIn.inService.last(at)
		if !other.isRecent {
			questions = append(questions, inServiceOf(standIn))
		}
		if home.isAway && other.serves {
			wasLost = true
			isLost = isLost || home.isRecent && other.isRecent
		}
	}
	// An evacuated region still publishes, so a request that has begun to fetch from it continues.
	isFetching := slices.ContainsFunc(at.tried, func(due document) bool { return due.kind != kindInService })
	wanted := []document{refusal.due}
	switch {
	case isLost:
		refusal = &Refusal{Reason: ReasonStandInServes, scheme: refusal.scheme}
	case wasLost && !isFetching:
		wanted = slices.Concat(questions, wanted)
	default:
		wanted = slices.Concat(wanted, questions)
	}
	wanted = slices.DeleteFunc(wanted, func(due document) bool {
		return due == document{} || slices.Contains(at.tried, due)
	})
	if len(wanted) > 0 && (!isLost || isFetching) {
		refusal.due = wanted[0]
		wanted = wanted[1:]
	}
	refusal.background = wanted
	return refusal
}

func splitAuthorization(header string) (scheme, text string) {
	scheme, text, _ = strings.Cut(header, " ")
	for _, known := range [...]string{schemeBearer, schemeDPoP} {
		if strings.EqualFold(scheme, known) {
			return known, strings.TrimSpace(text)
		}
	}
	return "", ""
}

func (s *service) verifyToken(
	scheme, text string, shown *Credentials, scopes []string, at moment,
) (*Access, []document, *Refusal) {
	name := digest(sha256.Sum256([]byte(text)))
	verified := s.tokens.get(name)
	if verified == nil || !s.stillTrusts(verified) {
		var refusal *Refusal
		if verified, refusal = s.read(text, at.now); refusal != nil {
			return nil, nil, refusal
		}
		s.tokens.put(name, verified)
	}
	if refusal := checkTimes(verified, at.now); refusal != nil {
		return nil, nil, refusal
	}
	possession, refusal := s.checkBinding(verified, name, scheme, shown, at.now)
	if refusal != nil {
		return nil, nil, refusal
	}
	for _, scope := range scopes {
		if !slices.Contains(verified.scopes, scope) {
			return nil, nil, &Refusal{Reason: ReasonScope, scopes: slices.Clone(scopes)}
		}
	}
	status, due, refusal := s.admit(verified.reference, at)
	if refusal != nil {
		return nil, nil, refusal
	}
	// This is last, because a request that waits for a document is decided again with the same proof.
	if possession != nil && !shown.isProofRecorded {
		if refusal := s.proofs.use(possession, at.now); refusal != nil {
			return nil, nil, refusal
		}
	}
	return verified.access(status), due, nil
}

// recheck repeats the checks whose result can change after a request was accepted.
func (s *service) recheck(verified *token, at moment) ([]document, *Refusal) {
	// A token that another service has verified was checked against another audience.
	if s.issuerNamed(verified.issuer.url) != verified.issuer {
		return nil, refuse(ReasonIssuer)
	}
	if !s.stillTrusts(verified) {
		return nil, &Refusal{Reason: ReasonKeyUnknown, due: keysOf(verified.issuer)}
	}
	if refusal := checkTimes(verified, at.now); refusal != nil {
		return nil, refusal
	}
	_, due, refusal := s.admit(verified.reference, at)
	return due, refusal
}

// stillTrusts reports whether the token's issuer is still accepted, and still publishes the token's key.
func (s *service) stillTrusts(verified *token) bool {
	from := verified.issuer
	return s.issuerNamed(from.url) == from && from.knownKeys().ofTokens.contains(verified.key)
}

// read checks what depends neither on the request nor on the times of the token.
func (s *service) read(text string, now int64) (*token, *Refusal) {
	if strings.HasPrefix(text, "exq_") {
		return nil, refuse(ReasonOpaque)
	}
	signed, err := parseSigned(text, tokenBytesMax)
	if err != nil {
		return nil, refuse(ReasonMalformed)
	}
	if signed.typ() != s.typ {
		return nil, refuse(ReasonWrongType)
	}
	claims := signed.claims
	from := s.issuerNamed(claims.text("iss"))
	if from == nil {
		return nil, s.refuseIssuer(claims.text("iss"))
	}
	if claims.text("exq_home") != from.home || from.home == "" && claims["exq_home"] != nil {
		return nil, refuse(ReasonIssuer)
	}
	keys := from.knownKeys()
	key := keys.ofTokens[signed.header.KeyID]
	switch {
	case key == nil && keys.areCurrent(now):
		return nil, &Refusal{Reason: ReasonKeyUnknown, due: keysOf(from)}
	case key == nil:
		return nil, lacking(keysOf(from))
	case !key.signs(signed):
		return nil, refuse(ReasonSignature)
	case claims.text("aud") != s.audience && !slices.Contains(claims.texts("aud"), s.audience):
		return nil, refuse(ReasonAudience)
	}
	verified := readToken(signed, from, key)
	if verified == nil {
		return nil, refuse(ReasonMalformed)
	}
	return verified, nil
}

func checkTimes(verified *token, now int64) *Refusal {
	switch {
	case verified.expires <= now:
		return refuse(ReasonExpired)
	case verified.begins > now+clocksApartSeconds:
		return refuse(ReasonNotYetValid)
	}
	return nil
}

// checkBinding checks that the sender has the token's key (RFC 9449 section 7, RFC 8705 section 3). It returns the
// proof if the token needs one.
func (s *service) checkBinding(
	verified *token, name digest, scheme string, shown *Credentials, now int64,
) (*proof, *Refusal) {
	if !verified.isBound && scheme == schemeBearer {
		return nil, nil
	}
	if len(verified.boundTo) != 1 {
		return nil, refuse(ReasonBinding)
	}
	if thumbprint, ok := verified.boundTo["jkt"].(string); ok {
		if scheme != schemeDPoP || shown.Proof == "" {
			return nil, refuse(ReasonProofMissing)
		}
		target := proofTarget{method: shown.Method, thumbprint: thumbprint, token: name}
		if path := pathOf(shown.Target); path != "" {
			target.url = s.baseURL + path
		}
		return checkProof(shown.Proof, target, now)
	}
	if thumbprint, ok := verified.boundTo["x5t#S256"].(string); ok && scheme == schemeBearer {
		hash := sha256.Sum256(shown.Certificate)
		if len(shown.Certificate) == 0 || encode(hash[:]) != thumbprint {
			return nil, refuse(ReasonCertificate)
		}
		return nil, nil
	}
	return nil, refuse(ReasonBinding)
}

// admit refuses a token unless its status is valid, or is unknown and the service accepts that.
func (s *service) admit(ref reference, at moment) (Status, []document, *Refusal) {
	status, due, refusal := s.status(ref, at.now)
	if refusal != nil || status.State == StateValid {
		return status, due, refusal
	}
	if status.State == StateRevoked {
		return status, nil, refuse(ReasonRevoked)
	}
	refusal = &Refusal{Reason: ReasonUnknown, Since: status.Since}
	if !s.acceptUnknown {
		refusal.issuer = ref.issuer
	}
	list := ref.document()
	if slices.Contains(due, list) {
		refusal.due = list
	}
	// Even a service that accepts what is unknown first tries to know.
	if !s.acceptUnknown || refusal.due == list && !slices.Contains(at.tried, list) {
		return status, nil, refusal
	}
	return status, due, nil
}

// statusOfClaims returns the status of a token that another library has verified.
func (s *service) statusOfClaims(claims object, now int64) (Status, []document, *Refusal) {
	from := s.issuerNamed(claims.text("iss"))
	if from == nil {
		return Status{}, nil, s.refuseIssuer(claims.text("iss"))
	}
	begins, hasTime := claims.seconds("iat")
	if !claims.has("iat") {
		begins = now
		hasTime = true
	}
	ref, hasStatus := readReference(claims, from, begins)
	if !hasTime || !hasStatus {
		return Status{}, nil, refuse(ReasonMalformed)
	}
	return s.status(ref, now)
}

// status checks what depends on the age of documents. If the list is due, it is the first document.
func (s *service) status(ref reference, now int64) (Status, []document, *Refusal) {
	facts := ref.issuer.statusFacts(ref.list, ref.index)
	if facts.isReported {
		return Status{State: StateRevoked}, nil, nil
	}
	var due []document
	if facts.keys.areOld(now) {
		if !facts.keys.areCurrent(now) {
			return Status{}, nil, lacking(keysOf(ref.issuer))
		}
		due = append(due, keysOf(ref.issuer))
	}
	if ref.issuer != s.home {
		switch admits, isOld := s.home.inService.judge(ref.begins, now); {
		case !admits && isOld:
			return Status{}, nil, unavailable(inServiceOf(s.home))
		case !admits:
			return Status{}, nil, refuse(ReasonHomeServes)
		case isOld:
			due = append(due, inServiceOf(s.home))
		}
	}
	list := facts.list
	if list == nil || list.expires <= now {
		return Status{}, nil, lacking(ref.document())
	}
	if !list.covers(ref.index) {
		return Status{}, nil, refuse(ReasonMalformed)
	}
	// A list without as_of may lack revocations, so it only adds to the last list that had one.
	dated := cmp.Or(facts.dated, list)
	if !list.isValid(ref.index) || !dated.isValid(ref.index) {
		return Status{State: StateRevoked}, nil, nil
	}
	since := max(dated.asOf, facts.feedAsOf)
	// A list that does not change is signed once in a ttl, and then used for another one.
	maxStaleness := 2*list.ttl + 30
	if s.maxStaleness != 0 {
		maxStaleness = int64(s.maxStaleness / time.Second)
	}
	isKnown := since != 0 && now <= since+maxStaleness
	// The region may have a better list at any moment.
	isPoor := !isKnown || !list.isDated
	if list.isOld(now) || isPoor && list.fetched != now {
		due = slices.Insert(due, 0, ref.document())
	}
	if !isKnown {
		return Status{State: StateUnknown, Since: timeOrZero(since)}, due, nil
	}
	return Status{State: StateValid}, due, nil
}

func timeOrZero(seconds int64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}
