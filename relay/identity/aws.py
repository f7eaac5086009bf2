"""AWS: Signature Version 4 and tokens for RDS, with the credentials that botocore finds."""

import bisect
import hashlib
import os
import re
import threading
from collections.abc import Mapping
from typing import Any

from relay.identity.errors import IdentityError
from relay.identity.sdk import TIMEOUT_S, hold_lock, sdk_call
from relay.identity.token import Token, validate_token

SESSION_NAME = "outbox-relay"  # the session name of an assumed role, shown in CloudTrail
DATABASE_TOKEN_S = 900  # RDS rejects older tokens
MAX_LIFETIME_S = 43_200  # the maximum role session duration; also assumed for keys without an expiry
# Credentials that expire within this time are reloaded instead of being left for botocore to refresh. After a failed
# refresh, botocore hides the error and does not retry for minutes, even if the credentials expire. Reloading exposes
# the error and detects a recovery immediately.
RELOAD_MARGIN_S = 300

# These services sign the path unchanged, as an object key. All other services normalize and double-encode it.
_S3_SERVICES = frozenset({"s3", "s3-object-lambda", "s3-outposts"})
_SIGNATURE_HEADERS = ("Authorization", "X-Amz-Date", "X-Amz-Content-SHA256", "X-Amz-Security-Token")
# Headers to exclude from signing. If a Date header were present, botocore would rewrite it instead of adding
# X-Amz-Date.
_NOT_SIGNED = frozenset({"date", *(name.lower() for name in _SIGNATURE_HEADERS)})

_TRUST_REMEDIES = {
    "AssumeRoleWithWebIdentity": "let the trust policy of the role in AWS_ROLE_ARN allow sts:AssumeRoleWithWebIdentity "
    "for this ServiceAccount and the cluster's OIDC provider",
    "AssumeRole": "allow sts:AssumeRole in the policy of this process's own role, and in the trust policy of the role "
    "that it assumes",
}


class Signer:
    """Signs requests to one AWS service. Its credentials are valid for `lifetime_s` seconds from its creation."""

    def __init__(self, credentials: Any, service: str, region: str, lifetime_s: float) -> None:
        from botocore.auth import S3SigV4Auth, SigV4Auth
        from botocore.awsrequest import AWSRequest

        self.lifetime_s = lifetime_s
        self._service = service
        self._request = AWSRequest
        self._auth = (S3SigV4Auth if service in _S3_SERVICES else SigV4Auth)(credentials, service, region)

    def sign(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> dict[str, str]:
        """Returns the signature headers, which replace any existing headers of the same name. Does no I/O.

        botocore signs the query (and, for S3, the path) exactly as given, so reserved characters must already be
        percent-encoded. The signature covers `headers`, and the host of `url` if `headers` contains no Host header.
        """
        signed = {name: value for name, value in headers.items() if name.lower() not in _NOT_SIGNED}
        request = self._request(method, url, signed, body)
        if self._service not in _S3_SERVICES:
            # botocore adds this header only for S3. OpenSearch Serverless also requires it, and other services accept
            # it.
            request.headers["X-Amz-Content-SHA256"] = hashlib.sha256(body).hexdigest()
        self._auth.add_auth(request)
        return {name: request.headers[name] for name in _SIGNATURE_HEADERS if name in request.headers}


class Aws:
    """AWS credentials for this process's own identity, or for the assumed role `role_arn`.

    Requests are signed for `region`, while STS is called in the region set in the environment. If only one of the two
    regions is set, it is used for both.
    """

    def __init__(self, region: str | None, role_arn: str | None = None) -> None:
        self._region = region or ""
        self._role_arn = role_arn
        self._lock = threading.Lock()
        self._credentials: Any = None

    def signer(self, service: str) -> Signer:
        """Returns a signer, after fetching or refreshing the credentials if necessary. Raises IdentityError."""
        with sdk_call("aws", _error_message):
            credentials, lifetime_s = self._current_credentials()
            return Signer(credentials, service, self._region, lifetime_s)

    def database_token(self, host: str, port: int, user: str) -> Token:
        """Returns an IAM authentication token for `user` on an RDS or Aurora instance. Raises IdentityError."""
        with sdk_call("aws", _error_message):
            from botocore.auth import SigV4QueryAuth
            from botocore.awsrequest import AWSRequest

            credentials, lifetime_s = self._current_credentials()
            # Equivalent to generate_db_auth_token, but avoids creating a client, which loads the whole RDS API model.
            request = AWSRequest("GET", f"https://{host}:{port}/", params={"Action": "connect", "DBUser": user})
            request.url, request.params = request.prepare().url, {}
            SigV4QueryAuth(credentials, "rds-db", self._region, expires=DATABASE_TOKEN_S).add_auth(request)
            return validate_token("AWS", request.url.removeprefix("https://"), min(DATABASE_TOKEN_S, lifetime_s))

    def _current_credentials(self) -> tuple[Any, float]:
        """Returns frozen credentials, and the seconds for which they are valid."""
        with hold_lock(self._lock, "AWS"):
            if self._credentials is None or _lifetime_s(self._credentials) < RELOAD_MARGIN_S:
                self._credentials = self._find_credentials()
            frozen = self._credentials.get_frozen_credentials()
            lifetime_s = _lifetime_s(self._credentials)
        validate_token("AWS", frozen.access_key + (frozen.token or ""), lifetime_s)
        return frozen, lifetime_s

    def _find_credentials(self) -> Any:
        from botocore.config import Config
        from botocore.credentials import AssumeRoleCredentialFetcher, DeferredRefreshableCredentials
        from botocore.session import Session

        session = Session()
        # botocore reads only AWS_DEFAULT_REGION, while some platforms set only AWS_REGION.
        own_region = os.environ.get("AWS_REGION") or session.get_config_variable("region") or ""
        self._region = self._region or own_region
        if not self._region:
            raise IdentityError("the region of AWS is unknown: set AWS_REGION, or for a destination auth.aws.region")
        # Call STS in this process's own region, because a private network may not reach any other. The resulting
        # credentials also work in other regions.
        session.set_config_variable("region", own_region or self._region)
        retries = {"mode": "standard", "total_max_attempts": 2}
        session.set_default_client_config(Config(connect_timeout=TIMEOUT_S, read_timeout=TIMEOUT_S, retries=retries))
        base_credentials = session.get_credentials()
        if base_credentials is None:
            raise IdentityError(
                "no AWS credentials were found: give this process a role (on EKS, a Pod Identity association or the "
                "annotation eks.amazonaws.com/role-arn on its ServiceAccount; on EC2 with HTTP_PROXY, put "
                "169.254.169.254 into NO_PROXY), or set AWS_PROFILE"
            )
        if not self._role_arn:
            return base_credentials
        fetcher = AssumeRoleCredentialFetcher(
            session.create_client, base_credentials, self._role_arn, extra_args={"RoleSessionName": SESSION_NAME}
        )
        return DeferredRefreshableCredentials(fetcher.fetch_credentials, "assume-role")


def _lifetime_s(credentials: Any) -> int:
    if not hasattr(credentials, "refresh_needed"):
        return MAX_LIFETIME_S
    # botocore keeps the expiry private, so find it by binary search with `refresh_needed(seconds)`.
    return bisect.bisect_left(range(1, MAX_LIFETIME_S + 1), 1, key=credentials.refresh_needed)


def _error_message(error: Exception) -> str:
    from botocore import exceptions

    if isinstance(error, exceptions.ClientError):
        code = str(error.response.get("Error", {}).get("Code"))
        code = code if re.fullmatch(r"[A-Za-z]{1,40}|\d{3}", code) else "an error"
        failed = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0) >= 500 or code == "Throttling"
        remedy = (
            "wait for it to recover" if failed else _TRUST_REMEDIES.get(error.operation_name, "sign in to AWS again")
        )
        return f"AWS answered {error.operation_name} with {code}: {remedy}"
    if isinstance(error, exceptions.ConnectionError | exceptions.HTTPClientError):
        return (
            f"AWS STS did not answer ({type(error).__name__}): let this process reach STS in its region on port 443, "
            "or name a VPC endpoint in AWS_ENDPOINT_URL_STS"
        )
    if isinstance(error, exceptions.CredentialRetrievalError) and error.kwargs.get("provider") == "container-role":
        return (
            "the container's agent gave no AWS credentials: check that the Pod Identity agent runs, that the network "
            "policy lets this pod reach it, and that the role trusts pods.eks.amazonaws.com"
        )
    if isinstance(error, OSError):
        return (
            f"a file for the AWS credentials cannot be read ({type(error).__name__}): check "
            "AWS_WEB_IDENTITY_TOKEN_FILE and AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
        )
    return (
        f"botocore could not get AWS credentials ({type(error).__name__}): check the variables AWS_*, the profile and "
        "this machine's clock, for example with `aws sts get-caller-identity`"
    )
