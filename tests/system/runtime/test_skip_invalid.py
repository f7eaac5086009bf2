"""An invalid destination prevents startup, unless `replica.skip_broken_destinations` is set."""

import json
import signal

from tests.support.installation import Installation
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Receiver

INVALID = {"headers": {"Host": "other.example"}}
REGISTERED = "SELECT name, topics, retired_at IS NULL FROM outbox.destination ORDER BY name"
REPORTED = "SELECT array_agg(strpos(r::text, 'configuration_refused') > 0) = %s FROM outbox.replica r"


async def test_invalid_destination_prevents_startup(installation: Installation, receiver: Receiver) -> None:
    installation.configure({"good": {"url": receiver.url()}, "bad": {"url": receiver.url(), **INVALID}})
    done = await installation.command("run")
    assert done.code == 2
    assert "destinations.bad.headers.Host: header 'Host' is set by the relay and cannot be replaced" in done.error


async def test_jobs_of_a_skipped_destination_wait_while_other_destinations_deliver(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    valid = {"url": receiver.url(), "topics": ["t"]}
    installation.configure({"good": valid, "bad": {**valid, "key_suffix": "b"}})
    await installation.succeed("sync")
    before = await rows(connection, REGISTERED)
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('t', '{}')")

    skip = {"skip_broken_destinations": True}
    installation.configure({"good": valid, "bad": {**valid, "key_suffix": "b", **INVALID}}, replica=skip)
    checked = await installation.command("check", "--json")
    found = [json.loads(line) for line in checked.output.splitlines()]
    assert checked.code == 1
    [fault] = [each for each in found if each["level"] == "fault"]
    assert "destinations.bad.headers.Host" in fault["sentence"]
    assert fault["sentence"].endswith("replicas skip this destination, and its jobs wait")

    replica = await installation.start()
    [skipped] = replica.logged("destination_skipped")
    assert (skipped["level"], skipped["destination"]) == ("error", "bad")
    assert "destinations.bad.headers.Host" in skipped["why"]
    assert replica.logged("destination_not_configured") == []
    await until(connection, "SELECT status = 'done' FROM outbox.job WHERE destination = 'good'")
    untouched = "SELECT status, attempts, claims FROM outbox.job WHERE destination = 'bad'"
    assert await rows(connection, untouched) == [("pending", 0, 0)]
    await installation.succeed("sync")
    assert await rows(connection, REGISTERED) == before


async def test_reload_that_breaks_an_active_destination_is_rejected(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    valid, skip = {"url": receiver.url()}, {"skip_broken_destinations": True}
    installation.configure({"good": valid, "bad": valid}, replica=skip)
    replica = await installation.start()
    installation.configure({"good": valid, "bad": {**valid, **INVALID}}, replica=skip)
    replica.signal(signal.SIGHUP)
    assert "destinations.bad.headers.Host" in (await replica.event("configuration_refused"))["why"]
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'bad', '{}')")
    await until(connection, "SELECT status = 'done' FROM outbox.job")


async def test_reloads_skip_a_new_invalid_destination_and_log_it_once(
    installation: Installation, receiver: Receiver
) -> None:
    valid, skip = {"url": receiver.url()}, {"skip_broken_destinations": True}
    installation.configure({"good": valid}, replica=skip)
    replica = await installation.start()
    destinations = {"good": valid, "bad": {**valid, **INVALID}}
    for name in ("second", "third"):
        destinations[name] = valid
        installation.configure(destinations, replica=skip)
        replica.signal(signal.SIGHUP)
        await replica.event("configuration_read", changed=[f"destinations.{name}"])
    assert [each["destination"] for each in replica.logged("destination_skipped")] == ["bad"]


async def test_reload_that_only_adds_an_invalid_destination_logs_destination_skipped(
    installation: Installation, receiver: Receiver
) -> None:
    valid, skip = {"url": receiver.url()}, {"skip_broken_destinations": True}
    installation.configure({"good": valid}, replica=skip)
    replica = await installation.start()
    installation.configure({"good": valid, "bad": {**valid, **INVALID}}, replica=skip)
    replica.signal(signal.SIGHUP)
    await replica.event("configuration_read")
    assert [each["destination"] for each in replica.logged("destination_skipped")] == ["bad"]


async def test_finding_about_a_skipped_destination_clears_when_the_destination_is_removed(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    valid, skip = {"url": receiver.url()}, {"skip_broken_destinations": True}
    installation.configure({"good": valid, "bad": {**valid, **INVALID}}, replica=skip)
    replica = await installation.start()
    await until(connection, REPORTED, [True])
    installation.configure({"good": valid}, replica=skip)
    replica.signal(signal.SIGHUP)
    await until(connection, REPORTED, [False])
