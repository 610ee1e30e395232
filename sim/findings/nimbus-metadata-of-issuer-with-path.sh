#!/usr/bin/env bash
# Nimbus does not find the metadata of an authorization server whose issuer has a path.
#
# Version:  com.nimbusds:oauth2-oidc-sdk 11.39.
# Expected: for the issuer https://host/tenant, `AuthorizationServerMetadata.resolve` asks for
#           /.well-known/oauth-authorization-server/tenant (RFC 8414, section 3.1).
# Seen:     it asks only for /tenant/.well-known/oauth-authorization-server, and fails with that address's 404.
# Remedy:   send an `AuthorizationServerConfigurationRequest` with `WellKnownPathComposeStrategy.INFIX`, and compare the
#           issuer yourself.
#
# Needs a JDK 17 and Maven. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>finding</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>com.nimbusds</groupId><artifactId>oauth2-oidc-sdk</artifactId><version>11.39</version></dependency>
  </dependencies>
</project>
XML
cat >Finding.java <<'JAVA'
import com.nimbusds.oauth2.sdk.WellKnownPathComposeStrategy;
import com.nimbusds.oauth2.sdk.as.AuthorizationServerConfigurationRequest;
import com.nimbusds.oauth2.sdk.as.AuthorizationServerMetadata;
import com.nimbusds.oauth2.sdk.id.Issuer;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;

public class Finding {
  public static void main(String[] args) throws Exception {
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    var issuer = new Issuer("http://127.0.0.1:" + server.getAddress().getPort() + "/tenant");
    server.createContext("/.well-known/oauth-authorization-server/tenant", exchange -> {
      byte[] body = ("{\"issuer\":\"" + issuer + "\"}").getBytes();
      exchange.getResponseHeaders().set("Content-Type", "application/json");
      exchange.sendResponseHeaders(200, body.length);
      exchange.getResponseBody().write(body);
      exchange.close();
    });
    server.start();

    var request = new AuthorizationServerConfigurationRequest(issuer, WellKnownPathComposeStrategy.INFIX);
    int status = request.toHTTPRequest().send().getStatusCode();
    System.out.println("with INFIX: " + status);
    try {
      System.out.println("resolve: " + AuthorizationServerMetadata.resolve(issuer).getIssuer());
      System.exit(1);
    } catch (IOException failure) {
      System.out.println("resolve: " + failure.getMessage());
      System.exit(status == 200 && failure.getMessage().contains("/tenant/.well-known/") ? 0 : 1);
    }
  }
}
JAVA
mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies -DoutputDirectory=lib
java -cp 'lib/*' Finding.java
