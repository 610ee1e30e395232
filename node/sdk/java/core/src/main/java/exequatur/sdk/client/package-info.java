/**
 * Gets tokens for services from the regions of an Exequatur federation. Start at {@link
 * exequatur.sdk.client.Client}.
 *
 * <p><b>Architecture Invariant:</b> only {@link exequatur.sdk.client.GlobalToken} can read a global
 * token. The token itself determines where it is sent, and no method has a parameter for another
 * destination.
 */
package exequatur.sdk.client;
