"""Azure: Microsoft Entra access tokens, with the credentials that azure-identity finds."""

import re
import threading
import time
from typing import Any

from relay.identity.sdk import TIMEOUT_S, hold_lock, sdk_call
from relay.identity.token import Token, validate_token

_FEDERATION_REMEDY = (
    "give the identity a federated credential with the cluster's issuer and this ServiceAccount as its subject"
)
_SCOPE_REMEDY = "the scope must be the application ID URI of an application in this tenant, followed by /.default"
# Remedies by Entra error code, which is the number after AADSTS in the error message.
_REMEDIES = {
    "70011": _SCOPE_REMEDY,
    "70021": _FEDERATION_REMEDY,
    "70025": _FEDERATION_REMEDY,
    "90002": "correct AZURE_TENANT_ID",
    "500011": _SCOPE_REMEDY,
    "501051": "assign the identity a role of the application that the scope names",
    "700016": "correct the client ID, or AZURE_TENANT_ID",
    "700211": _FEDERATION_REMEDY,
    "700212": _FEDERATION_REMEDY,
    "700213": _FEDERATION_REMEDY,
    "1002012": _SCOPE_REMEDY,
    "7000215": "correct AZURE_CLIENT_SECRET",
    "7000222": "renew the secret in AZURE_CLIENT_SECRET",
}


class Azure:
    """This process's Azure identity. `client_id` selects one of multiple workload or managed identities."""

    def __init__(self, client_id: str | None = None) -> None:
        self._client_id = client_id
        self._lock = threading.Lock()
        self._credential: Any = None

    def token(self, scope: str) -> Token:
        """Returns an access token, which is cached until shortly before it expires. Raises IdentityError."""
        with sdk_call("azure", _error_message), hold_lock(self._lock, "Microsoft Entra"):
            self._credential = self._credential or self._create_credential()
            issued = self._credential.get_token(scope)
            return validate_token("Microsoft Entra", issued.token, issued.expires_on - time.time())

    def _create_credential(self) -> Any:
        from azure.identity import DefaultAzureCredential

        names = ("managed_identity_client_id", "workload_identity_client_id") if self._client_id else ()
        # Retries are disabled because the SDK would sleep for the full duration of any Retry-After.
        return DefaultAzureCredential(
            connection_timeout=TIMEOUT_S, read_timeout=TIMEOUT_S, retry_total=0, **dict.fromkeys(names, self._client_id)
        )


def _error_message(error: Exception) -> str:
    # DefaultAzureCredential reports the errors of the credentials that it tried only as text.
    text = str(error)
    if match := re.search(r"AADSTS(\d{5,7})\b", text):
        remedy = _REMEDIES.get(match[1], "look this code up in Microsoft's list of Entra's error codes")
        return f"Microsoft Entra refused a token with {match[0]}: {remedy}"
    if isinstance(error, OSError) or re.search(r"No such file|Permission denied", text):
        return "a file for the Azure credentials cannot be read: check AZURE_FEDERATED_TOKEN_FILE"
    if re.search(r"ConnectionPool|Connection\(|Connection aborted|Failed to (establish|resolve)|timed out|SSL", text):
        return "Microsoft Entra did not answer: let this process reach it on port 443, and check AZURE_AUTHORITY_HOST"
    if "ManagedIdentityCredential authentication unavailable" in text:
        return (
            "no Azure credentials were found: on AKS, give the pod the label azure.workload.identity/use and its "
            "ServiceAccount the annotation azure.workload.identity/client-id; elsewhere, assign a managed identity"
        )
    return (
        f"azure-identity got no usable token ({type(error).__name__}): check the variables AZURE_* and the identity's "
        "client ID, or wait for Microsoft Entra to recover"
    )
