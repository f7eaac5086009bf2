"""Timer gauges for a database that may sleep. test_alerts.py covers a database that stays awake."""

import pytest

from tests.support.schema.rows import connected

pytestmark = pytest.mark.long

SCHEDULE = "SELECT outbox.schedule('t', 'a', now(), '{}')"


def shows(**values):
    return lambda seen: all(name in seen.names and seen.value(name) == value for name, value in values.items())


@pytest.fixture(autouse=True)
def _sleeping(installation, receiver):
    sleep = {"sleep_after_s": 0.1, "visit_s": 0.3}
    installation.configure({"shop": {"url": receiver.url()}}, database=sleep, retention={"sweep_s": 0.25})


async def test_timer_that_failed_to_fire_is_counted_until_canceled_while_the_database_sleeps(
    installation, web, connection
):
    await connection.execute("ALTER TABLE outbox.job ADD CONSTRAINT mine CHECK (topic <> 't')")
    try:
        await connection.execute(SCHEDULE)
        await installation.start()
        await web.wait_for_scrape(shows(relay_timers_set_aside=1, relay_database_asleep=1))
    finally:
        await connection.execute("ALTER TABLE outbox.job DROP CONSTRAINT mine")
    await installation.succeed("timer", "cancel", "--set-aside", "--yes")
    await web.wait_for_scrape(shows(relay_timers_set_aside=0))


async def test_lateness_of_a_locked_timer_keeps_growing_although_sleep_is_enabled(
    installation, web, connection, database
):
    def is_late(seen):
        values.append(
            seen.value("relay_timers_lateness_seconds") if "relay_timers_lateness_seconds" in seen.names else 0
        )
        return len(set(values)) > 4

    values = []
    await connection.execute(SCHEDULE)
    async with connected(database) as producer, producer.transaction():
        await producer.execute(SCHEDULE)
        await installation.start()
        await web.wait_for_scrape(is_late)
    assert values == sorted(values)
