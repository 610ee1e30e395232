/**
 * Makes a Spring Boot service verify the tokens of a region. See {@link
 * exequatur.spring.service.ExequaturServiceAutoConfiguration}.
 */
package exequatur.spring.service;
