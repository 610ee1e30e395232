"""A proxy under the names and addresses of AWS, in front of emulators.

An emulator accepts almost any request, so its answer does not show that AWS would. The proxy therefore checks each
request with botocore, the core of AWS's own SDK: its form against the service's model, and its signature. It also does
what emulators leave out: credentials expire, a policy applies, and KMS can throttle or fail.
"""

import base64
import dataclasses
import datetime
import hashlib
import http.client
import http.server
import json
import re
import ssl
import threading
import time
import urllib.parse

import network
from component import import_packages
from process import Failed, require, run

REGION = "eu-central-1"
HOSTS = {service: f"{service}.{REGION}.amazonaws.com" for service in ["kms", "sts", "s3"]}
ADDRESS = "127.0.0.3"
# A second name of KMS, as a VPC endpoint has. The system does not know the authority of its certificate.
PRIVATE_HOST, PRIVATE_ADDRESS = "kms.vpc.example", "127.0.0.4"
# The addresses at which EC2, ECS and EKS give credentials to a workload.
LINK_LOCAL = {"169.254.169.254": "imds", "169.254.170.2": "ecs", "169.254.170.23": "eks"}
# AWS refuses a signature of another time.
SKEW_SECONDS_MAX = 300
AUTHORIZATION = r"AWS4-HMAC-SHA256 Credential=([^/]+)/([^,]+), ?SignedHeaders=([^,]+), ?Signature=([0-9a-f]{64})"


@dataclasses.dataclass
class Identity:
    """Credentials, and the service that has issued them. `expiry` is in seconds since 1970."""

    key: str
    secret: str
    token: str | None = None
    source: str = "iam"
    expiry: float = float("inf")


@dataclasses.dataclass
class Call:
    """A request that the proxy has seen. `error` is the code with which the proxy itself has refused it."""

    service: str
    host: str
    action: str = ""
    parameters: dict = dataclasses.field(default_factory=dict)
    identity: Identity | None = None
    status: int = 0
    error: str = ""


class Refusal(Exception):
    """An error of AWS, as it answers it."""

    def __init__(self, status, code, message):
        super().__init__(message)
        self.status, self.code = status, code

    def answer(self, service):
        if service == "kms":
            body = json.dumps({"__type": self.code, "message": str(self)})
            return self.status, {"Content-Type": "application/x-amz-json-1.1"}, body.encode()
        error = f"<Error><Code>{self.code}</Code><Message>{self}</Message></Error>"
        body = f"<ErrorResponse>{error}</ErrorResponse>" if service == "sts" else error
        return self.status, {"Content-Type": "text/xml"}, body.encode()


def typed(shape, value):
    """Returns a value of a request as a user of botocore passes it.

    It checks the constraints that botocore leaves to the server: enumerations, greatest sizes and patterns.
    """
    if shape.type_name == "structure" and isinstance(value, dict):
        # botocore itself refuses an unknown member.
        return value | {name: typed(member, value[name]) for name, member in shape.members.items() if name in value}
    if shape.type_name == "list" and isinstance(value, list):
        return [typed(shape.member, item) for item in value]
    if shape.type_name == "blob":
        value = base64.b64decode(value, validate=True)
    size = value if isinstance(value, int) else len(value)
    require(size <= shape.metadata.get("max", size), f"{shape.name} is within its limit", size)
    require(value in shape.metadata.get("enum", [value]), f"{shape.name} has a known value", value)
    # Python's regular expressions lack Unicode classes.
    if (pattern := shape.metadata.get("pattern")) and r"\p" not in pattern:
        require(re.fullmatch(pattern, value), f"{shape.name} matches {pattern}", value)
    return value


class Front:
    """The proxy. `backends` has the `host:port` of the emulator of `kms`, `sts`, `s3`, `imds`, `ecs` and `eks`."""

    def __init__(self, directory, backends):
        import_packages()
        import botocore.session

        session = botocore.session.get_session()
        self.models = {service: session.get_service_model(service) for service in ["kms", "sts"]}
        self.usual_backends = backends
        self.calls = []
        # Requests that botocore would not have sent, or not have signed so.
        self.faults = []
        # By their access key.
        self.identities = {}
        # Every secret that has passed, by what it is.
        self.secrets = {}
        # The token that STS or the agent of EKS accepts.
        self.workload_token = None
        # Gets each call of KMS that is in order, and raises a `Refusal` if IAM would.
        self.authorize = lambda call: None
        self.reset()
        self.private_authority = self.listen(directory)

    def reset(self):
        """Ends what a trial has set up."""
        self.backends = dict(self.usual_backends)
        # If set, temporary credentials end after so many seconds. The shortest session of AWS has 15 minutes.
        self.lifetime = None
        # Gets each call that is in order, and may raise a `Refusal`, or a `ConnectionError` to leave it unanswered.
        self.interfere = lambda call: None
        # The AWS region whose KMS answers.
        self.kms_region = REGION

    def listen(self, directory):
        """Starts the servers. Returns the file of the authority of `PRIVATE_HOST`."""
        public, private = directory / "aws", directory / "vpc"
        public.mkdir()
        private.mkdir()
        network.certify(public, directory, list(HOSTS.values()))
        network.create_authority(private, "vpc")
        network.certify(private, private, [PRIVATE_HOST])
        with open("/etc/hosts", "a") as hosts:
            print(ADDRESS, *HOSTS.values(), file=hosts)
            print(PRIVATE_ADDRESS, PRIVATE_HOST, file=hosts)
        Server(self, ADDRESS, public)
        Server(self, PRIVATE_ADDRESS, private)
        for address in LINK_LOCAL:
            run("ip", "address", "add", f"{address}/32", "dev", "lo")
            Server(self, address)
        return private / "ca.pem"

    def admit(self, identity):
        self.identities[identity.key] = identity
        self.secrets[identity.secret] = f"a secret key of {identity.source}"
        if identity.token:
            self.secrets[identity.token] = f"a session token of {identity.source}"
        return identity

    def since(self, start, service, action=None):
        """Returns the calls of a service from the index `start` on."""
        return [call for call in self.calls[start:] if call.service == service and action in (None, call.action)]

    def answer(self, request, body):
        """Returns the status, the headers and the body of the response."""
        host = request.headers["Host"]
        call = Call(LINK_LOCAL.get(host) or host.split(".")[0], host, request.command)
        handle = {"kms": self.kms, "sts": self.sts, "s3": self.s3}.get(call.service, self.link_local)
        try:
            answer = handle(call, request, body)
        except Refusal as refusal:
            call.error = refusal.code
            answer = refusal.answer(call.service)
        except ConnectionError:
            self.calls.append(call)
            raise
        except Exception as error:
            self.faults.append(f"{call.service} {call.action}: {error!r}")
            call.error = "ValidationException"
            answer = Refusal(400, call.error, "the proxy has found a fault").answer(call.service)
        call.status = answer[0]
        self.calls.append(call)
        return answer

    def forward(self, service, method, path, headers, body):
        connection = http.client.HTTPConnection(self.backends[service], timeout=60)
        # An emulator would take a name of AWS for that of a bucket.
        headers = {name: text for name, text in headers.items() if name.lower() != "host"}
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, dict(response.headers), response.read()
        finally:
            connection.close()

    def serialize(self, service, action, parameters):
        """Returns the request that botocore makes of these parameters, which it validates."""
        from botocore.serialize import create_serializer

        model = self.models[service]
        return create_serializer(model.protocol).serialize_to_request(parameters, model.operation_model(action))

    def authenticate(self, call, request, body):
        """Requires the signature that botocore computes, of credentials that are valid now."""
        from botocore.auth import S3SigV4Auth, SigV4Auth
        from botocore.awsrequest import AWSRequest
        from botocore.credentials import Credentials

        headers, is_s3 = request.headers, call.service == "s3"
        parts = re.fullmatch(AUTHORIZATION, headers.get("Authorization", ""))
        require(parts, "the request is signed with SigV4")
        key, scope, names, signature = parts.groups()
        call.identity = identity = self.identities.get(key)
        if not identity:
            code = "InvalidAccessKeyId" if is_s3 else "UnrecognizedClientException"
            raise Refusal(403 if is_s3 else 400, code, "The security token included in the request is invalid.")
        require(headers["X-Amz-Security-Token"] == identity.token, "the session token is that of the key")
        needed = {"host", *(name.lower() for name in headers if name.lower().startswith("x-amz-"))}
        require(needed <= set(names.split(";")), f"{sorted(needed)} are signed", names)
        digest = hashlib.sha256(body).hexdigest()
        require(headers.get("X-Amz-Content-SHA256", digest) == digest, "the digest is that of the body")
        signed_at = datetime.datetime.strptime(headers["X-Amz-Date"], "%Y%m%dT%H%M%S%z")
        require(abs(time.time() - signed_at.timestamp()) < SKEW_SECONDS_MAX, "the signature is recent", signed_at)

        signed = {name: headers[name] for name in names.split(";")}
        copy = AWSRequest(request.command, f"https://{call.host}{request.path}", signed, body)
        copy.context["timestamp"] = headers["X-Amz-Date"]
        signer = (S3SigV4Auth if is_s3 else SigV4Auth)(Credentials(key, identity.secret), call.service, REGION)
        require(scope == signer.credential_scope(copy), f"the scope is {signer.credential_scope(copy)}", scope)
        expected = signer.signature(signer.string_to_sign(copy, signer.canonical_request(copy)), copy)
        require(signature == expected, "the signature is the one that botocore computes")
        if time.time() >= identity.expiry:
            code = "ExpiredToken" if is_s3 else "ExpiredTokenException"
            raise Refusal(400, code, "The security token included in the request is expired")

    def kms(self, call, request, body):
        call.action = request.headers["X-Amz-Target"].rpartition(".")[2]
        sent = json.loads(body)
        call.parameters = typed(self.models["kms"].operation_model(call.action).input_shape, sent)
        expected = self.serialize("kms", call.action, call.parameters)
        line = [request.command, request.path]
        require(line == [expected["method"], expected["url_path"]], "the method and path are botocore's", line)
        for name, value in expected["headers"].items():
            require(request.headers[name] == value, f"{name} is {value}", request.headers[name])
        require(json.loads(expected["body"]) == sent, "the body is the one that botocore sends")
        self.authenticate(call, request, body)
        self.interfere(call)
        self.authorize(call)
        # An emulator of several regions reads the region from the signature.
        headers = {name: text.replace(f"/{REGION}/", f"/{self.kms_region}/") for name, text in request.headers.items()}
        answer = self.forward("kms", "POST", "/", headers, body)
        if call.action == "Encrypt":
            self.secrets[sent["Plaintext"]] = "a secret that the wrapping key seals"
        return answer

    def s3(self, call, request, body):
        self.authenticate(call, request, body)
        self.interfere(call)
        return self.forward("s3", request.command, request.path, request.headers, body)

    def sts(self, call, request, body):
        # The query protocol takes parameters in the URL or in the body.
        query = urllib.parse.urlsplit(request.path).query
        sent = dict(urllib.parse.parse_qsl(query) + urllib.parse.parse_qsl(body.decode()))
        call.action = sent["Action"]
        shape = self.models["sts"].operation_model(call.action).input_shape
        members = {name: text for name, text in sent.items() if name not in ("Action", "Version")}
        numbers = {name: int(text) for name, text in members.items() if name == "DurationSeconds"}
        call.parameters = typed(shape, members | numbers)
        expected = self.serialize("sts", call.action, call.parameters)
        form = {name: str(value) for name, value in expected["body"].items()}
        require(form == sent, "the parameters are those that botocore sends", sorted(sent))
        self.interfere(call)
        if sent["WebIdentityToken"] != self.workload_token:
            raise Refusal(400, "InvalidIdentityToken", "The web identity token is not the present one")
        # An emulator may find the action only in the body, where botocore puts it.
        status, headers, document = self.forward("sts", "POST", "/", expected["headers"], urllib.parse.urlencode(form))
        if status != 200:
            return status, headers, document

        def field(name):
            return re.search(f"<{name}>(.*?)</{name}>", document.decode())[1]

        keys = map(field, ["AccessKeyId", "SecretAccessKey", "SessionToken"])
        expiration = self.issue(Identity(*keys, source="sts"), field("Expiration"))
        return status, headers, document.replace(field("Expiration").encode(), expiration.encode())

    def link_local(self, call, request, body):
        path, is_role = request.path, call.service != "imds" or re.search("/security-credentials/.", request.path)
        self.interfere(call)
        if call.service == "imds" and request.command == "GET":
            token = request.headers["X-aws-ec2-metadata-token"]
            require(self.secrets.get(token) == "a token of IMDSv2", "the request has a token of IMDSv2")
        if call.service == "eks":
            if request.headers["Authorization"] != self.workload_token:
                raise Refusal(400, "InvalidTokenException", "The service account's token is not the present one")
            # The agent of EKS answers as that of ECS does.
            path = "/v2/credentials/pod"
        status, headers, document = self.forward(call.service, request.command, path, request.headers, body)
        if status == 200 and request.command == "PUT":
            self.secrets[document.decode()] = "a token of IMDSv2"
        if status == 200 and is_role:
            fields = json.loads(document)
            identity = Identity(fields["AccessKeyId"], fields["SecretAccessKey"], fields["Token"], call.service)
            document = json.dumps(fields | {"Expiration": self.issue(identity, fields["Expiration"])}).encode()
        return status, headers, document

    def issue(self, identity, expiration):
        """Admits credentials of an emulator. Returns the time of their end, which `lifetime` may bring forward."""
        if self.lifetime:
            expiration = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + self.lifetime))
        identity.expiry = datetime.datetime.fromisoformat(expiration).timestamp()
        self.admit(identity)
        return expiration

    def require_no_faults(self):
        """Requires that botocore has agreed with every request since the last such check."""
        faults, self.faults = self.faults, []
        if faults:
            raise Failed(f"botocore disagrees with {len(faults)} requests: {faults[0]}")


class Server(http.server.ThreadingHTTPServer):
    """Serves https if it gets the directory of a certificate, and otherwise http."""

    request_queue_size = 128

    def __init__(self, front, address, certificates=None):
        super().__init__((address, 443 if certificates else 80), Handler)
        self.front = front
        if certificates:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificates / "tls.pem", certificates / "tls.key")
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        try:
            super().handle()
        except (ConnectionError, ssl.SSLError):
            # The client has ended or has refused the certificate, or a trial leaves the request unanswered.
            return

    def relay(self):
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, headers, body = self.server.front.answer(self, sent)
        headers = {name.lower(): text for name, text in headers.items()}
        if self.command != "HEAD":
            headers["content-length"] = str(len(body))
        self.send_response_only(status)
        for name in headers.keys() - {"connection", "transfer-encoding"}:
            self.send_header(name, headers[name])
        self.end_headers()
        self.wfile.write(body)

    do_DELETE = do_GET = do_HEAD = do_POST = do_PUT = relay
