package verify

import (
	"cmp"
	"crypto/sha256"
	"net/url"
	"slices"
	"strings"
	"time"
)

// unlistedStalenessSeconds is the default of [Config.MaxStaleness] for a token without status. It equals that of a list
// with the default ttl.
const unlistedStalenessSeconds = 150

// A document can be fetched: it is the address of a status list, or the issuer for its keys. The zero value is none.
type document string

// A moment is the time of a decision in seconds since 1970, with the documents that its request has waited for.
type moment struct {
	now   int64
	tried []document
}

// A service decides about requests. It reads no clock and no socket: it is given documents, and names those that are
// due.
type service struct {
	home *issuer

	audience, typ, baseURL string
	maxStaleness           time.Duration
	acceptUnknown          bool

	tokens tokenCache
	proofs *usedProofs
}

func newService(config Config) *service {
	return &service{
		home:          newIssuer(config.Issuer),
		audience:      config.Audience,
		typ:           normalType(cmp.Or(config.Type, "at+jwt")),
		baseURL:       strings.TrimRight(cmp.Or(config.BaseURL, origin(config.Audience)), "/"),
		maxStaleness:  config.MaxStaleness,
		acceptUnknown: config.AcceptUnknown,
		tokens:        tokenCache{kept: cmp.Or(config.TokensKept, defaultTokensKept), tokens: map[digest]*token{}},
		proofs:        newUsedProofs(proofsKept),
	}
}

func origin(audience string) string {
	address, err := url.Parse(audience)
	if err != nil || address.Host == "" {
		return ""
	}
	return address.Scheme + "://" + address.Host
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
	if verified.issuer != s.home {
		return nil, refuse(ReasonIssuer)
	}
	if !s.stillTrusts(verified) {
		return nil, &Refusal{Reason: ReasonKeyUnknown, due: s.home.keysDocument()}
	}
	if refusal := checkTimes(verified, at.now); refusal != nil {
		return nil, refusal
	}
	_, due, refusal := s.admit(verified.reference, at)
	return due, refusal
}

// stillTrusts reports whether the issuer still publishes the token's key.
func (s *service) stillTrusts(verified *token) bool {
	return s.home.knownKeys().ofTokens.contains(verified.key)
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
	from := s.home
	if claims.text("iss") != from.url {
		return nil, refuse(ReasonIssuer)
	}
	keys := from.knownKeys()
	key := keys.ofTokens[signed.header.KeyID]
	switch {
	case key == nil && keys.areCurrent(now):
		return nil, &Refusal{Reason: ReasonKeyUnknown, due: from.keysDocument()}
	case key == nil:
		return nil, unavailable(from.keysDocument())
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
	list := document(ref.list)
	if slices.Contains(due, list) {
		refusal.due = list
	}
	// Even a service that accepts what is unknown first tries to know.
	if !s.acceptUnknown || refusal.due != "" && !slices.Contains(at.tried, list) {
		return status, nil, refusal
	}
	return status, due, nil
}

// statusOfClaims returns the status of a token that another library has verified.
func (s *service) statusOfClaims(claims object, now int64) (Status, []document, *Refusal) {
	if claims.text("iss") != s.home.url {
		return Status{}, nil, refuse(ReasonIssuer)
	}
	ref, ok := readReference(claims, s.home)
	if !ok {
		return Status{}, nil, refuse(ReasonMalformed)
	}
	return s.status(ref, now)
}

// status checks what depends on the age of documents. If the list is due, it is the first document.
func (s *service) status(ref reference, now int64) (Status, []document, *Refusal) {
	facts := s.home.statusFacts(ref.list, ref.index, now)
	if facts.isReported {
		return Status{State: StateRevoked}, nil, nil
	}
	var due []document
	if facts.keys.areOld(now) {
		if !facts.keys.areCurrent(now) {
			return Status{}, nil, unavailable(s.home.keysDocument())
		}
		due = append(due, s.home.keysDocument())
	}
	if ref.list == "" {
		status, refusal := s.unlistedStatus(ref.issued, now)
		if refusal != nil {
			return Status{}, nil, refusal
		}
		return status, due, nil
	}
	// After 410 a token gets 401, because clients replace it only then. The list is still requested first: the region
	// may have returned, and its new tokens name the same list.
	list := facts.list
	if list == nil || list.expires <= now {
		if facts.isGone {
			return Status{}, nil, &Refusal{Reason: ReasonStale, due: document(ref.list)}
		}
		return Status{}, nil, unavailable(document(ref.list))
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
	isKnown := since != 0 && now <= since+s.stalenessOr(2*list.ttl+30)
	if facts.isGone && !isKnown && !s.acceptUnknown {
		return Status{}, nil, &Refusal{Reason: ReasonStale, due: document(ref.list)}
	}
	// The region may have a better list at any moment.
	isPoor := !isKnown || !list.isDated
	if !facts.isGone && (list.isOld(now) || isPoor && list.fetched != now) {
		due = slices.Insert(due, 0, document(ref.list))
	}
	if !isKnown {
		return Status{State: StateUnknown, Since: timeOrZero(since)}, due, nil
	}
	return Status{State: StateValid}, due, nil
}

// unlistedStatus returns the status of a token without the claim status, such as a stand-in's. The feed does not report
// such a token.
func (s *service) unlistedStatus(issued, now int64) (Status, *Refusal) {
	switch {
	// An iat far ahead would keep the token fresh for as long.
	case issued > now+clocksApartSeconds:
		return Status{}, refuse(ReasonNotYetValid)
	case now <= issued+s.stalenessOr(unlistedStalenessSeconds):
		return Status{State: StateValid}, nil
	case s.acceptUnknown:
		return Status{State: StateUnknown, Since: timeOrZero(issued)}, nil
	}
	return Status{}, refuse(ReasonStale)
}

// stalenessOr returns the seconds for which revocations may be unknown, given their default.
func (s *service) stalenessOr(seconds int64) int64 {
	return cmp.Or(int64(s.maxStaleness/time.Second), seconds)
}

func timeOrZero(seconds int64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}
