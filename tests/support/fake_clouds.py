"""Fake token servers on loopback that follow the documented behavior of AWS, Google Cloud and Microsoft Entra.

Each server's `environment` points the vendor's library at it. The servers run in threads, so blocking clients work.
"""

import base64
import contextlib
import datetime as dt
import json
import ssl
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import trustme

#: The service account token that Kubernetes mounts in a pod, which the vendor's library exchanges for an access token.
#: It must never appear in a log or an error.
POD_TOKEN = "secret-token-of-the-pod"
ROLE = "arn:aws:iam::123456789012:role/relay"
REGION = "eu-west-1"
ACCOUNT = "relay@project.iam.gserviceaccount.com"
TENANT = "11111111-1111-1111-1111-111111111111"
CLIENT = "22222222-2222-2222-2222-222222222222"

TokenResponse = tuple[int, str]


@dataclass(frozen=True)
class Call:
    """A received request. `fields` contains its query parameters and form fields."""

    path: str
    fields: dict[str, str]
    headers: Message


class FakeTokenServer:
    """Base class of the fake token servers. A test may set these attributes, and `reset` restores their defaults:

    - `lifetime_s`: the lifetime of issued tokens.
    - `refusing`: whether to deny token requests, with a response that echoes the request's secrets.
    - `token_response`: a fixed status and body for every token request.
    - `fixed`: a token to issue every time instead of a new one, such as the password of a database role.

    `calls` records the token requests, and `issued` records the tokens. `slow()` and `down()` are context managers.
    """

    tls: ssl.SSLContext | None = None

    def __init__(self, folder: Path) -> None:
        self.token_file = folder / "token"
        self.port = 0
        self._open = threading.Event()
        self._arrived = threading.Condition()
        self.reset()
        self._start()

    def reset(self) -> None:
        self.lifetime_s = 3600
        self.refusing = False
        self.token_response: TokenResponse | None = None
        self.fixed: str | None = None
        self.calls: list[Call] = []
        self.issued: list[str] = []
        self.token_file.write_text(POD_TOKEN)
        self._open.set()

    @contextlib.contextmanager
    def slow(self) -> Iterator[None]:
        """Records token requests, but delays their responses until the block ends."""
        self._open.clear()
        try:
            yield
        finally:
            self._open.set()

    @contextlib.contextmanager
    def down(self) -> Iterator[None]:
        """Stops the server for the duration of the block, so that connections are refused."""
        self.close()
        try:
            yield
        finally:
            self._start()

    def wait_for(self, calls: int) -> None:
        """Blocks until at least `calls` token requests have arrived."""
        with self._arrived:
            assert self._arrived.wait_for(lambda: len(self.calls) >= calls, timeout=30)

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def _describe(self, _call: Call) -> TokenResponse | None:
        """Returns the response to a request for something other than a token, or None for a token request."""
        return None

    def _grant(self, call: Call) -> TokenResponse:
        raise NotImplementedError

    def _refuse(self, call: Call) -> TokenResponse:
        raise NotImplementedError

    def _issue(self, token: str | None = None) -> str:
        token = self.fixed or token or f"secret-token-{len(self.issued) + 1}"
        self.issued.append(token)
        return token

    def _respond(self, call: Call) -> TokenResponse:
        if described := self._describe(call):
            return described
        with self._arrived:
            self.calls.append(call)
            self._arrived.notify_all()
            calls = self.calls
        self._open.wait()
        if calls is not self.calls:  # the request is left over from the previous test
            return 503, ""
        return self.token_response or (self._refuse(call) if self.refusing else self._grant(call))

    def _start(self) -> None:
        respond = self._respond

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                url = urlsplit(self.path)
                form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
                status, body = respond(Call(url.path, dict(parse_qsl(f"{url.query}&{form}")), self.headers))
                with contextlib.suppress(OSError):  # the client has disconnected
                    self.send_response(status)
                    self.send_header("Content-Type", "application/json" if body.startswith("{") else "text/plain")
                    self.send_header("Content-Length", str(len(body.encode())))
                    self.send_header("Metadata-Flavor", "Google")
                    self.end_headers()
                    self.wfile.write(body.encode())

            do_POST = do_GET  # noqa: N815

            def log_message(self, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self.port = self._server.server_port
        if self.tls:
            self._server.socket = self.tls.wrap_socket(self._server.socket, server_side=True)
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()


class FakeAws(FakeTokenServer):
    """Fakes STS for IAM roles for service accounts (IRSA), or with `container_environment` the EKS Pod Identity agent.

    A test may set `access_key` and `secret_key`. The issued token is the session token.
    """

    def reset(self) -> None:
        super().reset()
        self.access_key, self.secret_key = "ASIAEXAMPLEEXAMPLE00", "secret-key-of-the-session"

    @property
    def environment(self) -> dict[str, str]:
        return self._common() | {"AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": str(self.token_file)}

    @property
    def container_environment(self) -> dict[str, str]:
        return self._common() | {
            "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"http://127.0.0.1:{self.port}/v1/credentials",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(self.token_file),
        }

    def _common(self) -> dict[str, str]:
        return {"AWS_REGION": REGION, "AWS_ENDPOINT_URL_STS": f"http://127.0.0.1:{self.port}"}

    def _grant(self, call: Call) -> TokenResponse:
        action = call.fields.get("Action")
        proof = call.fields.get("WebIdentityToken") if action else call.headers["Authorization"]
        if action != "AssumeRole" and proof != self.token_file.read_text():
            return self._refuse(call)
        expiry = dt.datetime.now(dt.UTC) + dt.timedelta(seconds=self.lifetime_s)
        keys = {"AccessKeyId": self.access_key, "SecretAccessKey": self.secret_key, "Expiration": expiry.isoformat()}
        if not action:
            return 200, json.dumps(keys | {"Token": self._issue()})
        fields = "".join(f"<{key}>{value}</{key}>" for key, value in (keys | {"SessionToken": self._issue()}).items())
        result = f"<{action}Result><Credentials>{fields}</Credentials></{action}Result>"
        return 200, f'<{action}Response xmlns="https://sts.amazonaws.com/doc/2011-06-15/">{result}</{action}Response>'

    def _refuse(self, _call: Call) -> TokenResponse:
        error = f"<Type>Sender</Type><Code>AccessDenied</Code><Message>Not authorized: {POD_TOKEN}</Message>"
        return 403, f"<ErrorResponse><Error>{error}</Error></ErrorResponse>"


class FakeGoogle(FakeTokenServer):
    """Fakes the Google Cloud metadata server, and at /token the endpoint that refreshes user credentials.

    google-auth reads the server's address once at import, so a process can use only one instance.
    """

    @property
    def environment(self) -> dict[str, str]:
        return dict.fromkeys(("GCE_METADATA_HOST", "GCE_METADATA_IP"), f"127.0.0.1:{self.port}")

    def _describe(self, call: Call) -> TokenResponse | None:
        if call.path != "/token" and call.headers["Metadata-Flavor"] != "Google":
            return 403, "Missing Metadata-Flavor:Google header."
        if call.path.endswith(("/identity", "/token")):
            return None
        if "/service-accounts/" in call.path:
            return 200, json.dumps({"email": ACCOUNT, "aliases": ["default"], "scopes": []})
        return {"/": (200, ""), "/computeMetadata/v1/project/project-id": (200, "project")}.get(call.path, (404, ""))

    def _grant(self, call: Call) -> TokenResponse:
        if call.path.endswith("/token"):
            token = {"access_token": self._issue(), "expires_in": self.lifetime_s, "token_type": "Bearer"}
            return 200, json.dumps(token)
        claims = {"aud": call.fields["audience"], "email": ACCOUNT, "exp": int(time.time() + self.lifetime_s)}
        parts = (json.dumps({"alg": "RS256"}), json.dumps(claims), f"signature {len(self.issued)}")
        return 200, self._issue(".".join(base64.urlsafe_b64encode(x.encode()).decode().rstrip("=") for x in parts))

    def _refuse(self, _call: Call) -> TokenResponse:
        return 403, f"Permission 'iam.serviceAccounts.getOpenIdToken' denied for {POD_TOKEN}"


class FakeAzure(FakeTokenServer):
    """Fakes the Microsoft Entra token endpoint for workload identity. It uses TLS, which azure-identity requires."""

    def __init__(self, folder: Path) -> None:
        authority = trustme.CA()
        self.ca_file = folder / "ca.pem"
        authority.cert_pem.write_to_path(self.ca_file)
        self.tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        authority.issue_cert("127.0.0.1").configure_cert(self.tls)
        super().__init__(folder)

    @property
    def environment(self) -> dict[str, str]:
        return {
            "AZURE_AUTHORITY_HOST": f"https://127.0.0.1:{self.port}/",
            "AZURE_TENANT_ID": TENANT,
            "AZURE_CLIENT_ID": CLIENT,
            "AZURE_FEDERATED_TOKEN_FILE": str(self.token_file),
            "REQUESTS_CA_BUNDLE": str(self.ca_file),
        }

    def _describe(self, call: Call) -> TokenResponse | None:
        return None if call.path == f"/{TENANT}/oauth2/v2.0/token" else (404, "")

    def _grant(self, call: Call) -> TokenResponse:
        if call.fields.get("client_assertion") != self.token_file.read_text():
            return self._refuse(call)
        return 200, json.dumps({"access_token": self._issue(), "expires_in": self.lifetime_s, "token_type": "Bearer"})

    def _refuse(self, _call: Call) -> TokenResponse:
        description = f"AADSTS700213: No matching federated identity record found for {POD_TOKEN}."
        return 401, json.dumps({"error": "invalid_client", "error_description": description})
