package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.JWSHeader;
import com.nimbusds.jose.JWSObject;
import com.nimbusds.jose.Payload;
import com.nimbusds.jose.crypto.ECDSASigner;
import com.nimbusds.jose.jwk.Curve;
import com.nimbusds.jose.jwk.ECKey;
import com.nimbusds.jose.jwk.gen.ECKeyGenerator;
import exequatur.sdk.internal.Http;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.System.Logger.Level;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.http.HttpClient;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;

/**
 * Loads the classes that fetch and verify, by using them. Nothing leaves the process.
 *
 * <p>On a busy machine, a new JVM needs seconds for that. They would use up the first request's
 * wait for documents.
 */
final class WarmUp {
  private static final System.Logger LOG = System.getLogger(Verifier.class.getName());
  private static final int TEXT_BYTES_MAX = 1024;
  private static final int READ_TIMEOUT_MILLIS = 5000;
  private static boolean isDone;

  private WarmUp() {}

  static synchronized void once() {
    if (isDone) {
      return;
    }
    isDone = true;
    try {
      verifySignature();
      beginHandshake();
      askItself();
    } catch (IOException | GeneralSecurityException | JOSEException | RuntimeException e) {
      LOG.log(Level.INFO, "cannot load classes in advance, so the first request is slower: " + e);
    }
  }

  private static void verifySignature() throws JOSEException {
    ECKey key = new ECKeyGenerator(Curve.P_256).generate();
    JWSObject signed = new JWSObject(new JWSHeader(JWSAlgorithm.ES256), new Payload("{}"));
    signed.sign(new ECDSASigner(key));
    new Jws(signed.serialize(), TEXT_BYTES_MAX)
        .isSignedWith(new VerifyingKey(key.toPublicJWK().toJSONObject()));
  }

  /** Writes the first message of TLS into a buffer. */
  private static void beginHandshake() throws GeneralSecurityException, IOException {
    SSLEngine engine = SSLContext.getDefault().createSSLEngine();
    engine.setUseClientMode(true);
    engine.wrap(
        ByteBuffer.allocate(0), ByteBuffer.allocate(engine.getSession().getPacketBufferSize()));
  }

  /** Exchanges one request on loopback, because the JDK's client works only with a socket. */
  private static void askItself() throws IOException {
    try (ServerSocket server = new ServerSocket(0, 1, InetAddress.getByName("localhost"))) {
      Fetcher.daemon(() -> answer(server)).start();
      // The application's client may have a proxy, or count its requests.
      HttpClient client =
          HttpClient.newBuilder()
              .version(HttpClient.Version.HTTP_1_1)
              .proxy(HttpClient.Builder.NO_PROXY)
              .build();
      new HttpTransport(new Http(client), HttpTransport.SILENCE)
          .get("http://localhost:" + server.getLocalPort() + "/", TEXT_BYTES_MAX);
    }
  }

  private static void answer(ServerSocket server) {
    try (Socket socket = server.accept()) {
      socket.setSoTimeout(READ_TIMEOUT_MILLIS);
      BufferedReader request =
          new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8));
      // Closing a socket with unread bytes would reset the connection.
      String line = request.readLine();
      while (line != null && !line.isEmpty()) {
        line = request.readLine();
      }
      socket
          .getOutputStream()
          .write("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}".getBytes(UTF_8));
    } catch (IOException e) {
      // The request fails too, and reports it.
    }
  }
}
