// Package verify checks the access tokens of an Exequatur region in a service.
//
// Besides signature, issuer, audience and times, a [Verifier] checks that a token is not revoked, and that the sender
// has the key to which the token is bound (DPoP, RFC 9449; certificates, RFC 8705). A failover needs no
// setting: a stand-in's tokens have the region's issuer, and their key is at the region's address.
//
// [New] fetches nothing, so a service can start during an outage. [Verifier.Require] is middleware for net/http, and
// [FromContext] tells the handler who calls. [Verifier.Run] follows the region's feed of revocations.
//
// Keys are used for five minutes at most, and status lists until they expire. If they cannot be renewed, requests get
// the status 503.
package verify
