"""Azure: tokens of Microsoft Entra, with the credentials that azure-identity finds."""

import re
import threading
import time
from typing import Any

from relay.identity.sdk import TIMEOUT_S, hold_lock, sdk_call
from relay.identity.token import Token, validate_token

_FEDERATE = "give the identity a federated credential with the cluster's issuer and this ServiceAccount as its subject"
_SCOPE = "the scope must be the application ID URI of an application in this tenant, followed by /.default"
# The remedy for each error of Entra, by the number after AADSTS in its message.
_REMEDIES = {
    "70011": _SCOPE,
    "70021": _FEDERATE,
    "70025": _FEDERATE,
    "90002": "correct AZURE_TENANT_ID",
    "500011": _SCOPE,
    "501051": "assign the identity a role of the application that the scope names",
    "700016": "correct the client ID, or AZURE_TENANT_ID",
    "700211": _FEDERATE,
    "700212": _FEDERATE,
    "700213": _FEDERATE,
    "1002012": _SCOPE,
    "7000215": "correct AZURE_CLIENT_SECRET",
    "7000222": "renew the secret in AZURE_CLIENT_SECRET",
}


class Azure:
    """The process's own identity. `client_id` chooses among workload or managed identities."""

    def __init__(self, client_id: str | None = None) -> None:
        self._client_id = client_id
        self._lock = threading.Lock()
        self._credential: Any = None

    def token(self, scope: str) -> Token:
        """Returns an access token, which is the last one until that is about to expire. Raises IdentityError."""
        with sdk_call("azure", _explain), hold_lock(self._lock, "Microsoft Entra"):
            self._credential = self._credential or self._find()
            issued = self._credential.get_token(scope)
            return validate_token("Microsoft Entra", issued.token, issued.expires_on - time.time())

    def _find(self) -> Any:
        from azure.identity import DefaultAzureCredential

        names = ("managed_identity_client_id", "workload_identity_client_id") if self._client_id else ()
        # A retry would first sleep for as long as a Retry-After says.
        return DefaultAzureCredential(
            connection_timeout=TIMEOUT_S, read_timeout=TIMEOUT_S, retry_total=0, **dict.fromkeys(names, self._client_id)
        )


def _explain(error: Exception) -> str:
    # The chain of credentials reports their errors only as text.
    text = str(error)
    if found := re.search(r"AADSTS(\d{5,7})\b", text):
        remedy = _REMEDIES.get(found[1], "look this code up in Microsoft's list of Entra's error codes")
        return f"Microsoft Entra refused a token with {found[0]}: {remedy}"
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
