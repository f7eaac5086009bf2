"""A backfill gives the new receiver no job that was addressed to another receiver, and none that was erased."""

import pytest

from relay.database.connection.pool import Database
from relay.errors import StoppedError
from relay.model.destination import Destination
from relay.operator.bulk.erasure import Erasure
from relay.operator.jobs.selection import Selection
from relay.operator.replay.backfill import Backfiller
from tests.support.queries import Connection, column, value

INSERT = "INSERT INTO outbox.job (destination, topic, payload) VALUES (%s, 't', to_json(%s::text)) RETURNING id"
WAITING = "SELECT payload FROM outbox.job WHERE destination = %s AND status = 'pending' ORDER BY id"
REGISTER = "INSERT INTO outbox.destination (name, topics) VALUES (%s, '{t}')"

both_kinds = pytest.mark.parametrize("registered", [False, True], ids=["new destination", "merge"])


async def backfill(database: Database, name: str, source: str, *, stop_after_copying: bool = False) -> None:
    def progress(label: str, *_: object) -> None:
        if stop_after_copying and label.endswith("for copying"):
            backfiller.stop.set()

    backfiller = Backfiller(database, actor="ada", report=lambda _: None, progress=progress)
    await backfiller.run(Destination(name, "", topics=("t",)), Selection(destination=source), generation=0, why=None)


@both_kinds
async def test_job_addressed_to_the_source_is_not_copied(
    connections: Database, connection: Connection, *, registered: bool
) -> None:
    await connection.execute(REGISTER, ["source"])
    await connection.execute(INSERT, ["source", "private"])
    await connection.execute(INSERT, [None, "public"])
    if registered:
        await connection.execute(REGISTER, ["second"])
    await backfill(connections, "second", "source")
    await backfill(connections, "third", "second")
    assert await column(connection, WAITING, "second") == await column(connection, WAITING, "third") == ["public"]


@both_kinds
async def test_copy_of_a_job_that_is_erased_during_the_backfill_is_erased_too(
    connections: Database, connection: Connection, empty_log, *, registered: bool
) -> None:
    await connection.execute(REGISTER, ["source"])
    personal = await value(connection, INSERT, None, "personal")
    await connection.execute(INSERT, [None, "public"])
    if registered:
        await connection.execute(REGISTER, ["second"])
    with pytest.raises(StoppedError):
        await backfill(connections, "second", "source", stop_after_copying=True)
    assert await column(connection, WAITING, "second") == ["personal", "public"]
    await Erasure(connections, actor="ada").erase(Selection(ids=(personal,)), discard=True)
    await empty_log()
    await backfill(connections, "second", "source")
    assert await column(connection, "SELECT payload FROM outbox.job WHERE payload IS NOT NULL") == ["public", "public"]
    assert await column(connection, WAITING, "second") == ["public"]
    assert await value(connection, "SELECT count(*) FROM outbox.backfill_erasure") == 0
