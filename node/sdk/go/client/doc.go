// Package client gets tokens for services from the regions of an Exequatur federation.
//
// A person's global token is personal data, which only the person's home region may receive. A [Client] finds that
// region before it sends the token. For a service of another region, it fetches a border grant at home, and redeems
// the grant there. A failover needs no setting, because each region keeps its address.
//
// Create one [Client] for the process. [Client.TokenSource] and [Client.ClientCredentials] return a [Source], which
// is an [golang.org/x/oauth2.TokenSource]. For HTTP, use [Source.HTTPClient] or [Source.Transport] instead of
// oauth2.NewClient, which keeps a revoked token, adds no proof of possession, and sends the token to every host that
// a redirect names.
package client
