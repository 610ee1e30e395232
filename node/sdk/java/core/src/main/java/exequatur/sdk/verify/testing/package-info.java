/** A region for the tests of a service. */
package exequatur.sdk.verify.testing;
