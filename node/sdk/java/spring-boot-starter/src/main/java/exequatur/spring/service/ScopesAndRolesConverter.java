package exequatur.spring.service;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import org.springframework.core.convert.converter.Converter;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.authority.SimpleGrantedAuthority;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.util.StringUtils;

/**
 * Makes {@code SCOPE_x} of each word of {@code scope}, and {@code ROLE_x} of each of the {@code
 * roles}. Spring's own converter reads only one claim.
 */
public final class ScopesAndRolesConverter implements Converter<Jwt, Collection<GrantedAuthority>> {
  /** Creates the converter, for an authentication converter of the application's own. */
  public ScopesAndRolesConverter() {}

  @Override
  public Collection<GrantedAuthority> convert(Jwt jwt) {
    List<GrantedAuthority> authorities = new ArrayList<>();
    if (jwt.getClaims().get("scope") instanceof String scopes) {
      for (String scope : StringUtils.tokenizeToStringArray(scopes, " ", false, true)) {
        authorities.add(new SimpleGrantedAuthority("SCOPE_" + scope));
      }
    }
    if (jwt.getClaims().get("roles") instanceof List<?> roles) {
      for (Object role : roles) {
        if (role instanceof String name) {
          authorities.add(new SimpleGrantedAuthority("ROLE_" + name));
        }
      }
    }
    return authorities;
  }
}
