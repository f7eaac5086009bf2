"""Decides whether a new dead letter blocks the later jobs of its entity."""

from relay.model.delivery import ErrorClass, Job
from relay.model.destination import Destination
from relay.rules.requests.unbuildable import is_unbuildable_event


def blocks_if_dead(job: Job, destination: Destination, error_class: ErrorClass) -> bool:
    """Whether the job keeps its place in its lane if it becomes a dead letter with this error."""
    is_exempt = job.redrive or is_unbuildable_event(job.topic, error_class)
    return destination.on_dead == "block" and job.entity_key is not None and not is_exempt
