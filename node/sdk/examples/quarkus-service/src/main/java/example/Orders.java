package example;

import io.quarkus.security.PermissionsAllowed;
import io.quarkus.security.identity.SecurityIdentity;
import jakarta.annotation.security.RolesAllowed;
import jakarta.inject.Inject;
import jakarta.ws.rs.GET;
import jakarta.ws.rs.Path;

@Path("/orders")
public class Orders {
  @Inject SecurityIdentity identity;

  /** Requires a scope. The principal's name is the token's {@code sub}. */
  @GET
  @PermissionsAllowed("orders:read")
  public String list() {
    return "orders of " + identity.getPrincipal().getName();
  }

  /** Requires a value in the claim {@code roles}. */
  @GET
  @Path("/report")
  @RolesAllowed("reader")
  public String report() {
    return "report";
  }
}
