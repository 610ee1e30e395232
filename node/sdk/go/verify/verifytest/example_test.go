package verifytest_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"exequatur.example/sdk/verify"
	"exequatur.example/sdk/verify/verifytest"
)

func Example() {
	region := verifytest.NewRegion(verifytest.Config{Seed: 7})
	verifier, err := region.Verifier(verify.Config{})
	if err != nil {
		log.Fatal(err)
	}
	try := func(token string) {
		caller, err := verifier.VerifyCredentials(context.Background(), verify.Credentials{Authorization: "Bearer " + token})
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(caller.Subject, caller.Scopes)
	}

	ann := region.Issue(verifytest.Token{Subject: "ann", Scopes: []string{"orders:read"}})
	bob := region.Issue(verifytest.Token{Subject: "bob"})
	try(ann)
	if err := region.Revoke(ann); err != nil {
		log.Fatal(err)
	}
	try(ann)
	region.CutOff(time.Hour)
	try(bob)
	region.Reconnect()
	try(bob)
	try(ann)
	try(region.Issue(verifytest.Token{Lifetime: -time.Minute}))
	try(verifytest.NewRegion(verifytest.Config{Seed: 8}).Issue(verifytest.Token{}))
	// Output:
	// ann [orders:read]
	// the token is revoked
	// revocations are not known up to now
	// bob []
	// the token is revoked
	// the token has expired
	// the issuer does not publish the token's key
}

func ExampleRegion_Revoke() {
	region := verifytest.NewRegion(verifytest.Config{Seed: 7})
	verifier, err := region.Verifier(verify.Config{}) // instead of the service's own
	if err != nil {
		log.Fatal(err)
	}
	token := region.Issue(verifytest.Token{Subject: "alice", Scopes: []string{"orders:read"}})
	if err := region.Revoke(token); err != nil {
		log.Fatal(err)
	}
	_, err = verifier.VerifyCredentials(context.Background(), verify.Credentials{Authorization: "Bearer " + token})
	fmt.Println(err)
	// Output: the token is revoked
}
