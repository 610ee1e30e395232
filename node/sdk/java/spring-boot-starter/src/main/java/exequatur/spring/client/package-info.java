/**
 * Serves Spring Security's client registrations with the tokens of Exequatur regions. Start at
 * {@link exequatur.spring.client.ExequaturClientProperties}.
 *
 * <p>One jar serves Spring Boot 4 and 3.5, so this package uses no class whose name or signatures
 * differ between them. Among those are Boot's classes for OAuth, and the methods that {@code
 * HttpHeaders} had as a {@code Map}.
 */
package exequatur.spring.client;
