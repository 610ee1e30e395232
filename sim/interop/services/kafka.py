"""A Kafka broker and the producer of node/docs/services/java.md, with the files of `config export kafka`."""

import socket
import ssl
import struct
import subprocess
import time

import network
from component import EXAMPLES, PACKAGES
from maven_service import COPY_DEPENDENCIES, MavenService, maven, replaced
from process import require, run, spawn, tail, wait_for
from region import ISSUER, RESOURCE, SECRET, SECRET_HASH, decoded, job

HOST = "kafka.eu.example"
PORT = 9092
ALLOWED = "-Dorg.apache.kafka.sasl.oauthbearer.allowed"
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
# The exported file has the broker fetch keys every 240 s.
REFRESH_SECONDS_MAX = 280
LIFETIME_SECONDS = 3600

BROKER_PROJECT = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>interop</groupId><artifactId>broker</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>{}</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
"""
# What a broker has before the exported lines are added. Only the two clients may write, which shows their principals.
BROKER = f"""process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9095
controller.listener.names=CONTROLLER
inter.broker.listener.name=INNER
listeners=CLIENT://{HOST}:{PORT},INNER://localhost:9094,CONTROLLER://localhost:9095
listener.security.protocol.map=CLIENT:SASL_SSL,INNER:PLAINTEXT,CONTROLLER:PLAINTEXT
ssl.keystore.type=PEM
ssl.keystore.location=keystore.pem
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:client:job;User:client:billing
log.dirs=data
"""


def session_ms(token):
    """Logs in as a client would (RFC 7628), and returns how long the session may last, or `None` after a refusal.

    Kafka's own client sends only tokens that it has fetched or checked, and needs a JVM for each.
    """
    context = ssl.create_default_context()
    with context.wrap_socket(socket.create_connection((HOST, PORT), timeout=60), server_hostname=HOST) as connection:
        stream = connection.makefile("rb")

        def ask(key, body):
            # Version 1 of the request, a correlation id, and no client id.
            request = struct.pack(">hhih", key, 1, 0, -1) + body
            connection.sendall(struct.pack(">i", len(request)) + request)
            answer = stream.read(int.from_bytes(stream.read(4)))
            require(answer[4:6] == b"\0\0", "the broker answers without an error code", answer)
            return answer[6:]

        ask(SASL_HANDSHAKE, struct.pack(">h", 11) + b"OAUTHBEARER")
        message = f"n,,\x01auth=Bearer {token}\x01\x01".encode()
        answer = ask(SASL_AUTHENTICATE, struct.pack(">i", len(message)) + message)
    # An error message, the challenge, and the lifetime. Only a refusal has a challenge.
    challenge = answer[2 + max(int.from_bytes(answer[:2], signed=True), 0) + 4 : -8]
    require(not challenge or b"invalid_token" in challenge, "the broker decides about a token", challenge)
    return None if challenge else int.from_bytes(answer[-8:], signed=True)


def accepts(token):
    return session_ms(token) is not None


class Kafka(MavenService):
    title = "Kafka"
    example, goals = "kafka-producer", ["compile", COPY_DEPENDENCIES]
    tables = f"""{job(f'secret_sha256 = ["{SECRET_HASH}"]')}

[[client]]
id        = "billing"
auth      = {{ private_key_jwt = "key.jwks" }}
grants    = ["client-credentials"]
resources = ["{RESOURCE}"]
scopes    = ["orders:read"]
"""

    def install(self):
        super().install()
        (PACKAGES / "broker").mkdir()
        (PACKAGES / "broker/pom.xml").write_text(BROKER_PROJECT.format(self.version()))
        maven(PACKAGES / "broker", COPY_DEPENDENCIES)

    @classmethod
    def recipe(cls):
        return super().recipe() + BROKER_PROJECT

    def start(self):
        super().start()
        with open("/etc/hosts", "a") as hosts:
            print("127.0.0.1", HOST, file=hosts)
        self.home = self.write("broker/server.properties", BROKER + self.export("kafka")).parent
        network.certify(self.home, self.directory, [HOST])
        self.write("broker/keystore.pem", (self.home / "tls.key").read_text() + (self.home / "tls.pem").read_text())
        urls = f"{ALLOWED}.urls={ISSUER}/jwks"
        self.kafka = [*self.java, urls, "-cp", PACKAGES / "broker/target/dependency/*"]
        options = ["--config", "server.properties", "--cluster-id", "q1Sh-9_ISia_zwGINzRvyQ"]
        run(*self.kafka, "kafka.tools.StorageTool", "format", *options, cwd=self.home)
        self.start_broker()
        self.producer = self.export("kafka", "--client", "job")

    def start_broker(self):
        self.broker = spawn(self.home, *self.kafka, "kafka.Kafka", "server.properties")
        wait_for("the broker", lambda: "Kafka Server started" in self.broker.log.read_text(), self.broker, 300, 1)

    def kill_broker(self):
        self.broker.kill()
        self.broker.wait()
        self.broker.log.unlink()

    def send(self, settings):
        """Runs the example, and returns what it prints."""
        target = PACKAGES / self.example / "target"
        allowed = [f"{ALLOWED}.urls={ISSUER}/token", f"{ALLOWED}.files={self.key_file}"]
        program = ["-cp", f"{target}/classes:{target}/dependency/*", "example.Send"]
        arguments = [self.write("producer.properties", settings), f"{HOST}:{PORT}", "orders", "an order"]
        command = ["env", f"EXEQUATUR_CLIENT_SECRET={SECRET}", *self.java, *allowed, *program, *arguments]
        output = subprocess.run(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout
        print(*(line for line in output.splitlines() if not line.startswith("\t")), sep="\n")
        return output

    def require_sent(self, settings):
        output = self.send(settings)
        require("stored at offset" in output, "the broker stores the record", tail(output))

    def try_listener(self):
        """Logins at [a listener](../services/kafka.md) with the file of `config export`."""
        self.require_offline(accepts)
        token = self.token(exp=int(time.time()) + 100)
        lifetime = session_ms(token)
        require(lifetime and 0 < lifetime <= 100_000, "a session ends with its token", lifetime)
        self.require_missed_revocation(accepts)
        return "works; a revoked token is accepted"

    def try_secret(self):
        """A producer with a secret, and the file of `config export --client`."""
        self.require_sent(self.producer)

    def try_assertion(self):
        """A producer with `private_key_jwt`."""
        example = (EXAMPLES / self.example / "assertion.properties").read_text()
        settings = replaced(example, "/etc/billing/key.pem", str(self.key_file))
        output = self.send(replaced(settings, "sasl.oauthbearer.assertion.claim.jti.include=true", ""))
        require("`jti` of the assertion is missing" in output, "the producer shows the region's cause", tail(output))
        self.require_sent(settings)
        return "works with `sasl.oauthbearer.assertion.claim.jti.include=true`; without it, the refusal names `jti`"

    def try_stand_in(self):
        """Logins and a producer while a stand-in serves, and a broker's start at that time."""
        earlier = self.token()
        with self.outage():
            require(accepts(earlier), "the broker keeps the home region's keys")
            # An unknown key makes the broker fetch the keys, but only after its answer.
            require(not accepts(self.token()), "the first login with the failover key is refused")
            wait_for("the failover key", lambda: accepts(self.token()), pause=1)
            self.require_offline(accepts)
            self.require_sent(self.producer)
            self.kill_broker()
            self.start_broker()
            require(accepts(self.token()), "a broker that has started meanwhile accepts the stand-in's token")
        require(accepts(self.token()), "a token from after the return is accepted")
        return "works; the first login with the failover key is refused"

    def try_revoked_key(self):
        """A token of a revoked key, and no token of an unknown key."""
        # The token must outlive the wait, or its refusal would prove nothing.
        self.region.write(resource=f'{self.region.tables["resource"]}\nttl = "{LIFETIME_SECONDS}s"')
        self.federation.ask(self.directory, "apply", "--yes")
        token = self.token(exp=int(time.time()) + LIFETIME_SECONDS)
        require(accepts(token), "the key is accepted at first")
        self.revoke_key(token)

        def is_refused():
            require(accepts(self.token()), "every new token is accepted")
            return not accepts(token)

        wait_for("the refusal of the revoked key", is_refused, seconds_max=REFRESH_SECONDS_MAX, pause=5)
        require(time.time() < decoded(token)[1]["exp"], "the token of the revoked key has not expired")
        return "refused at the next fetch, which the exported file sets to every four minutes"

    def try_start(self):
        """A broker's start while no region serves."""
        self.kill_broker()
        with self.unserved():
            broker = spawn(self.home, *self.kafka, "kafka.Kafka", "server.properties")
            wait_for("the end of the broker", lambda: broker.poll() is not None, seconds_max=300, pause=1)
        log = broker.log.read_text()
        require("jose4j" in log and "503" in log, "the broker fails to fetch the keys", tail(log))
        return "does not start"
