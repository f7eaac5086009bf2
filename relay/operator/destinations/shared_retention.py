"""Builds the warning that retention settings also apply to other services' destinations in the same database."""

from collections.abc import Collection

from relay.config.sections import RetentionSection
from relay.text.counts import join_names
from relay.text.times import exact_duration


def retention_warning(retention: RetentionSection, not_configured: Collection[str]) -> str | None:
    """Returns the warning, or None if `not_configured` (registered destinations missing from the config) is empty."""
    if not not_configured:
        return None
    return (
        f"retention.done_s ({exact_duration(retention.done_s)}) and "
        f"retention.attempt_s ({exact_duration(retention.attempt_s)}) "
        "apply to the whole database, so this configuration also deletes the finished jobs and failed attempts of "
        f"{join_names(sorted(not_configured))}; if another service uses this database, set the same values in both "
        "configurations, and do not retire that service's destinations"
    )
