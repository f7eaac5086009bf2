"""A replica that shares an application's environment also inherits the application's Python settings."""

from tests.support.installation import Installation
from tests.support.queries import Connection
from tests.support.receiver import Receiver
from tests.support.telemetry.collector import Collector


async def test_traces_are_exported_if_the_application_makes_all_imports_lazy(
    traced: Installation, collector: Collector, receiver: Receiver, connection: Connection
) -> None:
    traced.environment["PYTHON_LAZY_IMPORTS"] = "all"
    traced.configure({"shop": {"url": receiver.url()}})
    await connection.execute("INSERT INTO outbox.job (destination, topic, payload) VALUES ('shop', 't', '{}')")
    replica = await traced.start()
    await receiver.wait_for(1)
    assert await replica.stop() == 0
    assert collector.spans
