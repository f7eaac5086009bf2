"""The advice for expired leases, which the replica causes and the receiver does not."""

from relay.model.delivery import ErrorClass

#: Part of a sentence, without code, so that every front end can print it as it is.
LEASE_ADVICE = (
    "check whether the replica was killed (for example, at its memory limit), froze or lost its database connection"
)


def advice_for_error(error: str) -> str | None:
    """Returns the advice if a stored error, in the form `class: detail`, is an expired lease."""
    return LEASE_ADVICE if error.startswith(f"{ErrorClass.LEASE_EXPIRED.value}:") else None
