"""RabbitMQ with its plugin for OAuth 2, and a client that publishes messages with pika."""

import contextlib
import socket

from component import import_packages
from process import wait_for
from service import Service

CONFIGURATION = """listeners.tcp.1 = 127.0.0.1:5672
auth_backends.1 = rabbit_auth_backend_oauth2
auth_oauth2.resource_server_id = https://api.eu.example/orders
auth_oauth2.jwks_url = https://eu.id.example/jwks
auth_oauth2.https.peer_verification = verify_peer
auth_oauth2.https.cacertfile = /etc/ssl/certs/ca-certificates.crt
auth_oauth2.algorithms.1 = ES256
"""
# A permission begins with the resource. Its last parts are patterns for the virtual host and the exchange.
PUBLISH = "https://api.eu.example/orders.write:*/*"


class RabbitMQ(Service):
    title = "RabbitMQ"
    debian = ["rabbitmq-server"]
    pypi = ["pika==1.3.2"]
    scopes = [PUBLISH]

    def start(self):
        super().start()
        self.write("enabled_plugins", "[rabbitmq_auth_backend_oauth2].")
        broker = self.spawn(
            "/usr/lib/rabbitmq/bin/rabbitmq-server",
            HOME=self.directory,
            RABBITMQ_CONFIG_FILE=self.write("rabbitmq.conf", CONFIGURATION),
            RABBITMQ_ENABLED_PLUGINS_FILE=self.directory / "enabled_plugins",
            RABBITMQ_LOG_BASE=self.directory,
            RABBITMQ_MNESIA_BASE=self.directory / "mnesia",
        )
        wait_for("RabbitMQ", lambda: socket.create_connection(("127.0.0.1", 5672)).close() or True, broker)
        import_packages()

    def publishes(self, token):
        """Returns whether a message can be published with the token as the password."""
        import pika

        parameters = pika.ConnectionParameters("127.0.0.1", credentials=pika.PlainCredentials("", token))
        try:
            with contextlib.closing(pika.BlockingConnection(parameters)) as connection:
                channel = connection.channel()
                channel.confirm_delivery()
                channel.basic_publish("amq.fanout", "", b"an order")
        except (pika.exceptions.AMQPConnectionError, pika.exceptions.AMQPChannelError):
            return False
        return True

    def try_messages(self):
        """Messages published with tokens, which are verified with `/jwks`."""
        self.require_offline(self.publishes)
