"""Troubleshooting advice for expired leases, which indicate a problem with the replica rather than the receiver."""

from relay.model.delivery import ErrorClass

#: A sentence fragment without inline code, so that the CLI and the dashboard can both display it unchanged.
LEASE_ADVICE = (
    "check whether the replica was killed (for example, at its memory limit), froze or lost its database connection"
)


def advice_for_error(error: str) -> str | None:
    """Returns the advice if a stored error, in the form `class: detail`, is an expired lease."""
    return LEASE_ADVICE if error.startswith(f"{ErrorClass.LEASE_EXPIRED.value}:") else None
