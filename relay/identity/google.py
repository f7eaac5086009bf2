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

_REACH = "let this process reach the metadata server (on GKE, the network policy must allow it), or Google on port 443"


class Google:
    """The process's own identity. Each call asks for a token, of which the metadata server keeps its own cache."""

    def id_token(self, audience: str) -> Token:
        """Returns an ID token, as Cloud Run demands it. Raises IdentityError."""

        def find(request: Any) -> Any:
            from google.oauth2.id_token import fetch_id_token_credentials

            return fetch_id_token_credentials(audience, request)  # type: ignore[no-untyped-call]

        return _fetch(find)

    def database_token(self) -> Token:
        """Returns the password for Cloud SQL. Raises IdentityError."""

        def find(request: Any) -> Any:
            from google.auth import default
            from google.oauth2.credentials import Credentials as UserLogin

            found: Any = default(scopes=[DATABASE_SCOPE], request=request)[0]
            if not isinstance(found, UserLogin):
                return found
            # `default` leaves a user's login all its scopes, so the server would get a token for all of Google Cloud.
            login = json.loads(found.to_json())  # type: ignore[no-untyped-call]
            return UserLogin.from_authorized_user_info(login, [DATABASE_SCOPE])  # type: ignore[no-untyped-call]

        return _fetch(find)


class _Call:
    """The requests for one token. It limits their time, and explains a failure by the last response."""

    def __init__(self) -> None:
        from google.auth.transport.requests import Request

        self._send: Any = Request()
        self.session = self._send.session  # google-auth configures it for a metadata server with TLS
        self._until_s = time.monotonic() + CALL_DEADLINE_S
        self.status: int | None = None

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        left_s = self._until_s - time.monotonic()
        if left_s <= 0:  # google-auth would try again after an error of its own
            raise IdentityError(_explain(TimeoutError(), self.status))
        self.status = None
        response = self._send(*arguments, **options | {"timeout": min(TIMEOUT_S, left_s)})
        self.status = response.status
        return response


def _fetch(find: Callable[[_Call], Any]) -> Token:
    with sdk_call("google", lambda error: _explain(error, None)):
        call = _Call()
    with sdk_call("google", lambda error: _explain(error, call.status)), call.session:
        credentials = find(call)
        credentials.refresh(call)
        lifetime = credentials.expiry.replace(tzinfo=dt.UTC) - dt.datetime.now(dt.UTC)
        return validate_token("Google", credentials.token, lifetime.total_seconds())


def _explain(error: Exception, status: int | None) -> str:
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
        return f"Google did not answer the request for a token: {_REACH}"
    return (
        f"google-auth could not get a token ({type(error).__name__}): check GOOGLE_APPLICATION_CREDENTIALS and "
        "GCE_METADATA_HOST"
    )
