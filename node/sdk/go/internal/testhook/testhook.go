// Package testhook lets verifytest reach into a verifier, without a function that services could call.
package testhook

// TakeEvent gives a *verify.Verifier an event of the feed, and returns when it has taken effect. The package verify
// sets it.
var TakeEvent func(verifier any, name string, data map[string]any)
