"""Google Cloud: ID tokens and tokens for Cloud SQL, with the credentials that google-auth finds."""

import datetime as dt
import json
import time
from collections.abc import Callable
from typing import Any

from relay.identity.errors import IdentityError
from relay.identity.sdk import CALL_DEADLINE_S, TIMEOUT_S, sdk_call
from relay.identity.token import Token, validate_token

DATABASE_SCOPE = "https://www.googleapis.com/auth/sqlservice.login"

_NETWORK_REMEDY = (
    "let this process reach the metadata server (on GKE, the network policy must allow it), or Google on port 443"
)


class Google:
    """This process's Google identity. Tokens are not cached here, because the metadata server caches them."""

    def id_token(self, audience: str) -> Token:
        """Returns an ID token, as required by Cloud Run. Raises IdentityError."""

        def find_credentials(request: Any) -> Any:
            from google.oauth2.id_token import fetch_id_token_credentials

            return fetch_id_token_credentials(audience, request)  # type: ignore[no-untyped-call]

        return _fetch_token(find_credentials)

    def database_token(self) -> Token:
        """Returns an access token to use as the Cloud SQL password. Raises IdentityError."""

        def find_credentials(request: Any) -> Any:
            from google.auth import default
            from google.oauth2.credentials import Credentials as UserLogin

            credentials: Any = default(scopes=[DATABASE_SCOPE], request=request)[0]
            if not isinstance(credentials, UserLogin):
                return credentials
            # `default` does not narrow the scopes of user credentials, so the database server would receive a token for
            # all of Google Cloud. Rebuild the credentials with only the database scope.
            login = json.loads(credentials.to_json())  # type: ignore[no-untyped-call]
            return UserLogin.from_authorized_user_info(login, [DATABASE_SCOPE])  # type: ignore[no-untyped-call]

        return _fetch_token(find_credentials)


class _TokenTransport:
    """A google-auth transport for fetching one token. Enforces a deadline and records the last HTTP status."""

    def __init__(self) -> None:
        from google.auth.transport.requests import Request

        self._send: Any = Request()
        self.session = self._send.session  # google-auth configures this session if the metadata server uses TLS
        self._deadline_s = time.monotonic() + CALL_DEADLINE_S
        self.status: int | None = None

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        remaining_s = self._deadline_s - time.monotonic()
        if remaining_s <= 0:  # raise IdentityError, because google-auth would retry after its own exception types
            raise IdentityError(_error_message(TimeoutError(), self.status))
        self.status = None
        response = self._send(*arguments, **options | {"timeout": min(TIMEOUT_S, remaining_s)})
        self.status = response.status
        return response


def _fetch_token(find_credentials: Callable[[_TokenTransport], Any]) -> Token:
    with sdk_call("google", lambda error: _error_message(error, None)):
        transport = _TokenTransport()
    with sdk_call("google", lambda error: _error_message(error, transport.status)), transport.session:
        credentials = find_credentials(transport)
        credentials.refresh(transport)
        lifetime = credentials.expiry.replace(tzinfo=dt.UTC) - dt.datetime.now(dt.UTC)
        return validate_token("Google", credentials.token, lifetime.total_seconds())


def _error_message(error: Exception, status: int | None) -> str:
    from google.auth import exceptions

    if status is not None and (status >= 500 or status == 429):
        return f"Google answered the request for a token with {status}: wait for it to recover"
    if status is not None and status >= 400:
        return (
            f"Google refused a token with {status}: on GKE, annotate the ServiceAccount with "
            "iam.gke.io/gcp-service-account and grant it roles/iam.workloadIdentityUser on that account; with a key "
            "file, check that the key is still valid"
        )
    if isinstance(error, exceptions.DefaultCredentialsError):
        return (
            "no Google credentials were found: let this process reach the metadata server (on GKE, the network policy "
            "must allow it), or name a service account's file in GOOGLE_APPLICATION_CREDENTIALS"
        )
    if status is None and isinstance(error, exceptions.TransportError | exceptions.RefreshError | TimeoutError):
        return f"Google did not answer the request for a token: {_NETWORK_REMEDY}"
    return (
        f"google-auth could not get a token ({type(error).__name__}): check GOOGLE_APPLICATION_CREDENTIALS and "
        "GCE_METADATA_HOST"
    )
