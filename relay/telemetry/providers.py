"""Helpers shared by the OpenTelemetry tracer and meter providers. Imported only when needed, to save memory."""

import asyncio
import threading
import time
from collections.abc import Callable

from opentelemetry.sdk.resources import OTELResourceDetector, Resource

from relay import __version__

# How long shutdown waits for the final export. Data that the collector has not accepted by then is lost.
_SHUTDOWN_TIMEOUT_S = 2.0


def build_resource(replica: str) -> Resource:
    """Returns the OpenTelemetry resource that identifies this replica. OTEL_RESOURCE_ATTRIBUTES takes precedence."""
    defaults = {"service.name": "outbox-relay", "service.version": __version__, "service.instance.id": replica}
    return Resource(defaults).merge(OTELResourceDetector().detect())


async def shutdown_provider(shutdown: Callable[[], object]) -> None:
    """Runs an SDK provider's `shutdown`, which exports the remaining data, for 2 s at most."""
    # Use a daemon thread rather than the default executor: the event loop joins the executor's threads without a time
    # limit, and DNS lookups may occupy all of them.
    thread = threading.Thread(target=shutdown, daemon=True)
    thread.start()
    deadline_s = time.monotonic() + _SHUTDOWN_TIMEOUT_S
    while thread.is_alive() and time.monotonic() < deadline_s:
        await asyncio.sleep(0.01)
