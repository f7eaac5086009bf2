"""`relay pause` and `relay resume`."""

import re

import pytest
from aiohttp import web

from tests.integration.cli.jobs import Insert
from tests.integration.cli.running import Relay
from tests.support.installation import Installation
from tests.support.queries import Connection, rows
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually

OPERATIONS = "SELECT actor, verb, destination, detail FROM outbox.operation ORDER BY id"


async def test_pause_is_shown_in_status_and_can_be_resumed(relay: Relay, connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    paused = await relay("pause", "billing", "--why", "their maintenance", "--by", "ada")
    assert (paused.code, paused.out) == (0, "billing is paused; `relay resume billing` resumes deliveries\n")
    assert "\n  paused: their maintenance\n" in (await relay("status")).out
    resumed = await relay("resume", "billing", "--by", "grace", "--why", "it works again")
    assert (resumed.code, resumed.out) == (0, "billing is resumed\n")
    assert await rows(connection, OPERATIONS) == [
        ("ada", "pause", "billing", {"why": "their maintenance"}),
        ("grace", "resume", "billing", {"why": "it works again"}),
    ]


async def test_pause_and_resume_dry_runs_report_which_jobs_would_wait_or_start(
    relay: Relay, connection: Connection, insert: Insert
) -> None:
    await insert()
    assert (await relay("pause", "billing", "--dry-run")).out == (
        "billing is not paused; 1 due job and all new jobs would wait\n"
    )
    assert (await relay("resume", "--now", "billing", "--dry-run")).out == (
        "billing is not paused; every replica would send it a request within 5 s\n"
    )
    await relay("pause", "billing", "--why", "maintenance")
    assert (
        await relay("pause", "billing", "--dry-run")
    ).out == "billing is paused: maintenance; pausing again would replace the reason and the end time\n"
    assert (await relay("resume", "billing", "--dry-run")).out == (
        "billing is paused: maintenance; 1 due job could start, but no replica is connected\n"
    )
    assert len(await rows(connection, OPERATIONS)) == 1


async def test_pause_with_a_duration_stores_its_end_time(relay: Relay, connection: Connection) -> None:
    assert (await relay("pause", "billing", "--for", "2h", "--why", "maintenance")).code == 0
    [(why, left_s)] = await rows(
        connection, "SELECT paused_why, extract(epoch FROM paused_until - now())::integer FROM outbox.destination"
    )
    assert re.fullmatch(r"maintenance \(until \d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ\)", why)
    assert 7_000 < left_s <= 7_200
    wrong = await relay("pause", "billing", "--for", "soon")
    assert (wrong.code, "'soon' is not a duration such as 30m, 2h, 7d" in wrong.err) == (2, True)


@pytest.mark.parametrize(
    ("first", "second", "hours"),
    [("8s", None, None), (None, "2h", 2), ("5h", "2h", 2), ("2h", "5h", 5), (None, None, None)],
)
async def test_second_pause_replaces_the_reason_and_end_time_of_the_first(
    relay: Relay, connection: Connection, first: str | None, second: str | None, hours: int | None
) -> None:
    await relay("pause", "billing", "--why", "maintenance", *(("--for", first) if first else ()))
    later = await relay("pause", "billing", "--why", "incident", *(("--for", second) if second else ()))
    assert later.out.startswith("billing is paused until " if second else "billing is paused; ")
    assert "this replaces the earlier pause: maintenance" in later.out
    pause = "SELECT left(paused_why, 8), round(extract(epoch FROM paused_until - now()) / 3600) FROM outbox.destination"
    assert await rows(connection, pause) == [("incident", hours)]
    assert len(await rows(connection, OPERATIONS)) == 2


async def test_repeating_the_same_pause_changes_nothing(relay: Relay, connection: Connection) -> None:
    await relay("pause", "billing", "--by", "ada")
    again = await relay("pause", "billing", "--by", "grace")
    assert (again.code, again.out) == (0, "billing was already paused; `relay resume billing` resumes deliveries\n")
    assert await rows(connection, OPERATIONS) == [("ada", "pause", "billing", {"why": "paused by an operator"})]


async def test_resume_without_a_pause_changes_nothing(relay: Relay, connection: Connection) -> None:
    assert (await relay("resume", "billing")).out == "billing was not paused\n"
    assert await rows(connection, OPERATIONS) == []


async def test_resume_with_now_option_is_recorded_even_if_the_destination_was_not_paused(
    relay: Relay, connection: Connection
) -> None:
    resumed = await relay("resume", "--now", "billing", "--by", "ada")
    assert resumed.out == "billing was not paused; a replica will send a request within 5 s\n"
    assert await rows(connection, OPERATIONS) == [("ada", "resume", "billing", {"now": True})]


async def test_configured_destination_can_be_paused_before_sync(relay: Relay, connection: Connection) -> None:
    assert (await relay("pause", "billing")).code == 0
    assert await rows(connection, "SELECT paused_why FROM outbox.destination") == [("paused by an operator",)]


async def test_registered_destination_can_be_paused_without_being_configured(
    relay: Relay, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('attic')")
    assert (await relay("pause", "attic")).code == 0


async def test_pause_with_an_empty_reason_or_actor_is_a_usage_error(relay: Relay, connection: Connection) -> None:
    for option in ("--why", "--by"):
        result = await relay("pause", "billing", option, "")
        assert (result.code, result.out) == (2, "")
        assert f"Invalid value for '{option}': must not be empty" in result.err
    assert await rows(connection, "SELECT FROM outbox.destination") == []


async def test_pausing_a_misspelled_destination_registers_nothing(relay: Relay, connection: Connection) -> None:
    for verb in ("pause", "resume"):
        result = await relay(verb, "biling")
        assert (result.code, result.out) == (5, "")
        assert result.err == "relay: there is no destination biling; did you mean billing?\n"
    assert await rows(connection, "SELECT FROM outbox.destination") == []


async def test_running_replicas_send_no_jobs_to_a_paused_destination_until_it_is_resumed(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    """A claim covers all destinations, so a replica that claimed a `final` job has skipped the `billing` jobs."""

    async def refuse(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=400 if arrival.path == "/final" else 204)

    async def finished() -> bool:
        return not await rows(connection, "SELECT FROM outbox.job WHERE destination = 'final' AND status <> 'dead'")

    receiver.responder = refuse
    final = {"permanent_statuses": [400], "max_in_flight": 1}
    installation.configure(
        {"billing": {"url": receiver.url("/billing")}, "final": {"url": receiver.url("/final"), **final}}
    )
    replicas = await installation.start_two()
    assert (await installation.command("pause", "billing")).code == 0
    while not all(replica.logged("job_dead") for replica in replicas):
        await connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload)"
            " SELECT name, 't', '{}' FROM unnest('{billing,final,final}'::text[]) AS name"
        )
        await eventually(finished)
    assert {arrival.path for arrival in receiver.arrivals} == {"/final"}
    kept = "SELECT DISTINCT status, attempts FROM outbox.job WHERE destination = 'billing'"
    assert await rows(connection, kept) == [("pending", 0)]
    assert (await installation.command("resume", "billing")).code == 0
    await eventually(lambda: delivered(connection))
    assert await rows(connection, kept) == [("done", 1)]


async def delivered(connection: Connection) -> bool:
    """Returns whether every job for billing is delivered."""
    return not await rows(connection, "SELECT FROM outbox.job WHERE destination = 'billing' AND status <> 'done'")
