"""The messages with which a resend asks the user to choose between the later jobs and the exact selection."""

from relay.errors import RelayError
from relay.text.counts import pluralize


def reject_both(*, with_later: bool, force: bool) -> None:
    """Raises RelayError if both choices were made."""
    if with_later and force:
        raise RelayError("--with-later adds jobs, and --force sends only the selected jobs; pass only one of them")


def choice_message(later_jobs: int) -> str:
    """Asks for the choice, because the resend would add jobs that the user did not name."""
    return (
        f"old data would arrive last unless {pluralize(later_jobs, 'later job')} of the same entities "
        f"{'is' if later_jobs == 1 else 'are'} resent too; pass --with-later for that, or --force to send only the "
        "selected jobs"
    )


def skipped_message(skipped: int) -> str:
    """Explains why selected jobs are not resent."""
    return (
        f"{pluralize(skipped, 'job')} skipped: a later job of the same entity was erased, may have been deleted or has "
        "an unsubscribed topic, so old data would arrive last; --force sends every selected job"
    )


def unsubscribed_message(unsubscribed: int) -> str:
    """Explains why selected jobs are left out."""
    return f"{pluralize(unsubscribed, 'job')} left out: the destination no longer subscribes to the topic"
