package verify

import (
	"container/list"
	"crypto"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const (
	proofBytesMax = 16 * 1024
	jtiBytesMax   = 512
	proofsKept    = 65_536
	// The encoded form of these has another meaning in a path (RFC 3986 section 2.2). Some servers read \ as /.
	pathDelimiters = `/?#:@!$&'()*+,;=%\`
)

var (
	urlPattern     = regexp.MustCompile(`(?i)^(https?)://([^/?#]*)/?([^?#]*)`)
	encodedPattern = regexp.MustCompile(`%([0-9a-fA-F]{2})?`)
	defaultPorts   = map[string]string{"https": ":443", "http": ":80"}
)

// A proof is a valid proof of possession (DPoP, RFC 9449).
type proof struct {
	// key is the thumbprint of the key.
	key string
	// id is the hash of jti, so that the sender does not choose how much memory a proof takes.
	id     [sha256.Size]byte
	issued int64
}

// proofTarget is what a proof must name.
type proofTarget struct {
	method, url, thumbprint string
	token                   digest
}

func invalidProofBy(detail string) *Refusal {
	return &Refusal{Reason: ReasonProofInvalid, detail: detail}
}

// checkProof checks a proof as RFC 9449 section 4.3 requires, except that it is new.
func checkProof(text string, target proofTarget, now int64) (*proof, *Refusal) {
	signed, err := parseSigned(text, proofBytesMax)
	if err != nil || signed.header.JSONWebKey == nil || !isAcceptablePublicKey(signed.header.JSONWebKey.Key) ||
		slices.ContainsFunc(privateMembers, signed.parameters.object("jwk").has) {
		return nil, invalidProofBy("it is not a JWS with a public key")
	}
	claims := signed.claims
	thumbprint, err := signed.header.JSONWebKey.Thumbprint(crypto.SHA256)
	address := normalURL(claims.text("htu"))
	issued, hasTime := claims.seconds("iat")
	id := claims.text("jti")
	switch {
	case signed.typ() != "dpop+jwt":
		return nil, invalidProofBy("`typ`")
	case !signed.isSignedWith(signed.header.JSONWebKey.Key):
		return nil, invalidProofBy("`signature`")
	case err != nil || encode(thumbprint) != target.thumbprint:
		return nil, invalidProofBy("`jwk`")
	case target.method == "" || claims.text("htm") != target.method:
		return nil, invalidProofBy("`htm`")
	case address == "" || address != normalURL(target.url):
		return nil, invalidProofBy("`htu`")
	case claims.text("ath") != encode(target.token[:]):
		return nil, invalidProofBy("`ath`")
	case !hasTime || distance(issued, now) > clocksApartSeconds:
		return nil, invalidProofBy("`iat`")
	case id == "" || len(id) > jtiBytesMax:
		return nil, invalidProofBy("`jti`")
	}
	// The token's own text of the thumbprint would keep all its claims in memory.
	return &proof{key: encode(thumbprint), id: sha256.Sum256([]byte(id)), issued: issued}, nil
}

func encode(data []byte) string { return base64.RawURLEncoding.EncodeToString(data) }

// normalURL removes query and fragment, and normalises what clients write differently (RFC 3986 section 6.2.2). It
// returns "" for anything but an HTTP URL. Dot segments stay, because routers differ in how they read them.
func normalURL(url string) string {
	parts := urlPattern.FindStringSubmatch(url)
	if parts == nil {
		return ""
	}
	scheme := strings.ToLower(parts[1])
	host := strings.TrimSuffix(strings.ToLower(parts[2]), defaultPorts[scheme])
	return scheme + "://" + host + "/" + encodedPattern.ReplaceAllStringFunc(parts[3], normalByte)
}

// normalByte decodes all but delimiters: /a/b and /a%2Fb are different resources. A % without digits is %25.
func normalByte(encoded string) string {
	value, err := strconv.ParseUint(encoded[1:], 16, 8)
	if err != nil {
		value = '%'
	}
	if strings.IndexByte(pathDelimiters, byte(value)) >= 0 {
		return fmt.Sprintf("%%%02X", value)
	}
	return string([]byte{byte(value)})
}

// usedProofs accepts each proof once, in bounded memory.
//
// If a proof must be dropped early, proofs of its key that are no newer are refused. If that key must be dropped too,
// this holds for all keys. So one sender's proofs do not lock out other senders.
type usedProofs struct {
	kept int

	mu   sync.Mutex
	seen map[proofName]struct{}
	// queue has the proofs of seen, the oldest first.
	queue []proof
	// floors has the elements of floorOrder, which are keyFloors with the last one raised at the back.
	floors     map[string]*list.Element
	floorOrder list.List
	floor      int64
}

type proofName struct {
	key string
	id  [sha256.Size]byte
}

type keyFloor struct {
	key    string
	issued int64
}

func newUsedProofs(kept int) *usedProofs {
	return &usedProofs{kept: kept, seen: map[proofName]struct{}{}, floors: map[string]*list.Element{}}
}

// use refuses a proof that was used before, or may have been.
func (u *usedProofs) use(used *proof, now int64) *Refusal {
	u.mu.Lock()
	defer u.mu.Unlock()
	name := proofName{used.key, used.id}
	if _, isSeen := u.seen[name]; isSeen {
		return refuse(ReasonProofReplayed)
	}
	if used.issued <= max(u.floor, u.floorOf(used.key)) {
		return invalidProofBy("`iat`")
	}
	u.seen[name] = struct{}{}
	u.queue = append(u.queue, *used)
	for len(u.queue) > 0 {
		oldest := u.queue[0]
		// The margin is twice the tolerance, because a request that is in progress has read the clock earlier.
		if oldest.issued+2*clocksApartSeconds >= now {
			if len(u.queue) <= u.kept {
				break
			}
			u.raiseFloor(oldest.key, oldest.issued)
		}
		delete(u.seen, proofName{oldest.key, oldest.id})
		u.queue = u.queue[1:]
	}
	return nil
}

func (u *usedProofs) floorOf(key string) int64 {
	if element := u.floors[key]; element != nil {
		return element.Value.(keyFloor).issued
	}
	return 0
}

func (u *usedProofs) raiseFloor(key string, issued int64) {
	raised := keyFloor{key, max(u.floorOf(key), issued)}
	if element := u.floors[key]; element != nil {
		u.floorOrder.Remove(element)
	}
	u.floors[key] = u.floorOrder.PushBack(raised)
	if len(u.floors) > u.kept {
		dropped := u.floorOrder.Remove(u.floorOrder.Front()).(keyFloor)
		delete(u.floors, dropped.key)
		u.floor = max(u.floor, dropped.issued)
	}
}

func distance(a, b int64) int64 { return max(a-b, b-a) }
