package verify

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
)

const (
	listBytesMax = 2_500_000
	// arrayBytesMax holds ten million statuses of one bit. A few compressed bytes can expand to far more.
	arrayBytesMax = 1_250_000
	// listSize is the number of indexes in a list of a region.
	listSize = 1 << 20
)

// A statusList is one version of a token status list. It does not change. Times are seconds since 1970.
type statusList struct {
	// key has signed the list.
	key     *publishedKey
	fetched int64
	expires int64
	ttl     int64
	// asOf is the time up to which the list has all revocations. A node that has just started omits it.
	asOf    int64
	isDated bool
	bits    int
	array   []byte
}

func readStatusList(claims object, now int64) (*statusList, error) {
	expires, hasExpiry := claims.seconds("exp")
	ttl, hasTTL := claims.seconds("ttl")
	asOf, isDated := claims.seconds("as_of")
	if !hasExpiry || !hasTTL || isDated != claims.has("as_of") {
		return nil, errors.New("`exp`, `ttl` or `as_of` of the status list is not a number")
	}
	if expires <= now {
		return nil, fmt.Errorf("the status list has expired at %d, and the time is %d: compare the clocks", expires, now)
	}
	content := claims.object("status_list")
	bits, _ := content.index("bits", 9)
	if bits != 1 && bits != 2 && bits != 4 && bits != 8 {
		return nil, errors.New("`bits` of the status list is not 1, 2, 4 or 8")
	}
	array, ok := inflate(content.text("lst"))
	if !ok {
		return nil, fmt.Errorf("`lst` of the status list is not one zlib stream of at most %d bytes", arrayBytesMax)
	}
	return &statusList{fetched: now, expires: expires, ttl: ttl, asOf: asOf, isDated: isDated, bits: bits, array: array}, nil
}

func inflate(encoded string) ([]byte, bool) {
	packed, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil {
		return nil, false
	}
	// zlib does not read ahead in an io.ByteReader, so what remains follows the stream.
	rest := bytes.NewReader(packed)
	stream, err := zlib.NewReader(rest)
	if err != nil {
		return nil, false
	}
	array, err := io.ReadAll(io.LimitReader(stream, arrayBytesMax+1))
	return array, err == nil && len(array) <= arrayBytesMax && rest.Len() == 0
}

// isOld reports whether the list should be fetched again.
func (l *statusList) isOld(now int64) bool { return min(l.fetched+l.ttl, l.expires) <= now }

func (l *statusList) covers(index int) bool { return index*l.bits/8 < len(l.array) }

func (l *statusList) isValid(index int) bool {
	position := index * l.bits
	return l.covers(index) && int(l.array[position/8])>>(position%8)&(1<<l.bits-1) == 0
}
