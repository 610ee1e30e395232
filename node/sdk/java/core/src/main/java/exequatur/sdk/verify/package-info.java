/**
 * Verifies the access tokens of a region in a service. Start with {@link
 * exequatur.sdk.verify.Verifier}.
 */
package exequatur.sdk.verify;
