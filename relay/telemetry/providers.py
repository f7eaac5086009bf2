"""What the SDK's providers of traces and of metrics share. Imported only if needed, since the SDK takes memory."""

import asyncio
import threading
import time
from collections.abc import Callable

from opentelemetry.sdk.resources import OTELResourceDetector, Resource

from relay import __version__

# How long a stopping replica waits for a collector that does not respond. Data that is not exported by then is lost.
_CLOSE_S = 2.0


def build_resource(replica: str) -> Resource:
    """Returns what all traces and metrics say about their source; OTEL_RESOURCE_ATTRIBUTES takes precedence."""
    ours = {"service.name": "outbox-relay", "service.version": __version__, "service.instance.id": replica}
    return Resource(ours).merge(OTELResourceDetector().detect())


async def shutdown_provider(shutdown: Callable[[], object]) -> None:
    """Runs an SDK provider's `shutdown`, which exports the remaining data, for 2 s at most."""
    # Not the event loop's own threads: it would wait for them however long they take, and look-ups may occupy all.
    closing = threading.Thread(target=shutdown, daemon=True)
    closing.start()
    deadline_s = time.monotonic() + _CLOSE_S
    while closing.is_alive() and time.monotonic() < deadline_s:
        await asyncio.sleep(0.01)
