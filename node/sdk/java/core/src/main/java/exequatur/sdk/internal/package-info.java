/** What clients and services share. This package is not part of the library's interface. */
package exequatur.sdk.internal;
