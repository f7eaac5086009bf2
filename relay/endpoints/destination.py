"""Converts a stored endpoint to the `Destination` that the engine sends its jobs to."""

import math
from dataclasses import replace

from relay.model.destination import Destination, EndpointContext, Signature
from relay.model.endpoints import Credentials, EndpointPolicy, SignatureScheme, StoredEndpoint
from relay.model.filter import Filter
from relay.rules.requests.signing import endpoint_key


def to_destination(
    endpoint: StoredEndpoint,
    credentials: Credentials,
    payload_filter: Filter | None,
    policy: EndpointPolicy,
    now_epoch_s: float,
) -> Destination:
    """Returns the endpoint as a `Destination`, with the signing secrets that are valid at `now_epoch_s`."""
    secrets = [each for each in credentials.secrets if (each.until_epoch_s or math.inf) > now_epoch_s]
    context = EndpointContext(
        endpoint.tenant,
        endpoint.version,
        failures=endpoint.failures,
        probing=endpoint.probing,
        has_probe=endpoint.has_probe,
        sifts=endpoint.sifts,
        reveal=policy.reveal,
        secret_texts=tuple(each.text for each in secrets),
        secret_expiry_epoch_s=min(each.until_epoch_s or math.inf for each in secrets),
    )
    return replace(
        policy.template,
        name=endpoint.name,
        url=credentials.url,
        headers=credentials.headers,
        secrets=tuple(endpoint_key(each.text) for each in secrets),
        signatures=tuple(_signature(each, context.secret_texts) for each in policy.signatures),
        on_dead=endpoint.on_dead,
        filter=payload_filter,
        endpoint_context=context,
    )


def _signature(scheme: SignatureScheme, secret_texts: tuple[str, ...]) -> Signature:
    """Returns the scheme's signature settings, filled in with the endpoint's secrets.

    If the scheme defines no separator between signatures, its header can hold only one. That signature uses the oldest
    secret, which the receiver is sure to have during a secret rotation.
    """
    keys = [endpoint_key(text) if scheme.decodes_secret else text.encode() for text in secret_texts]
    if not scheme.template.separator:
        return replace(scheme.template, secret=keys[-1])
    return replace(scheme.template, secret=keys[0], extra_secrets=tuple(keys[1:]))
