/** What both parts of the starter share. It is not for applications, and may change. */
package exequatur.spring.internal;
