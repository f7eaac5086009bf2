"""Readiness and metrics of a replica whose only database becomes unusable."""

from tests.support.databases import dbname, run


async def test_replacing_the_only_database_with_an_empty_one_fails_readiness_and_shows_poll_lag(
    installation, web, receiver, several, postgres
):
    [dsn] = several("only").values()
    installation.configure({"shop": {"url": receiver.url(), "topics": ["*"]}}, database={"dsn": dsn})
    replica = await installation.start()

    await run(postgres.dsn(), f'DROP DATABASE "{dbname(dsn)}" WITH (FORCE)')
    postgres.create_database(dbname(dsn))

    await replica.event("database_unserved", state="unusable")
    assert "relay migrate" in await web.wait_for_response("/readyz", 503)
    assert (await web.scrape()).value("relay_loop_behind_seconds", loop="poll") > 0
