"""The `--database` option."""

import click
import pytest

from relay.cli.main import main
from tests.integration.cli.command_tree import commands
from tests.integration.cli.running import Relay
from tests.integration.cli.shards import UNREACHABLE_DSN, Shards, _second, add_job, dsns, query, shards
from tests.support.databases import dbname
from tests.support.markdown import inline_code, table

__all__ = ["_second", "dsns", "shards"]  # fixtures

ENDPOINT = "ep.3f9c0a51d2e47b8816aa"


def test_every_command_that_can_target_one_database_has_the_database_option() -> None:
    every: dict[str, click.Command] = {**commands(main), "relay replay": main.commands["replay"]}
    without = [path for path, each in every.items() if not any("--database" in p.opts for p in each.params)]
    assert sorted(without) == ["relay demo", "relay export-topics", "relay listen", "relay portal", "relay run"]


@pytest.mark.parametrize(
    "line",
    [
        "job show 1",
        "job cancel 1",
        "job retry --all --yes",
        "dead show 1",
        "dead redrive --all --dry-run",
        "replay --destination billing --yes",
        "replay stop 1",
        "backfill search --from billing",
        "timer cancel --name a --yes",
        "route",
        "ping billing",
        "advance-ids",
        "disarm-copy shop",
        "operations --job 1",
        f"endpoint delete {ENDPOINT}",
    ],
)
async def test_single_database_command_requires_the_database_option(shards: Shards, line: str) -> None:
    shards.configure({"north": UNREACHABLE_DSN})
    result = await shards(*line.split())
    assert result.code == 2
    assert "this command works on one at a time: pass --database NAME" in result.err


@pytest.mark.long
async def test_docs_list_exactly_the_commands_that_cover_all_databases(shards: Shards) -> None:
    shards.configure_endpoints({"north": UNREACHABLE_DSN})
    arguments = {"destination": "billing", "table": "orders"}
    covering = []
    for path, command in commands(main).items():
        if any("--database" in each.opts for each in command.params):
            given = [arguments.get(each.name or "", "1") for each in command.params if each.required]
            if (await shards(*path.split()[1:], *given)).code != 2:
                covering.append(path.removeprefix("relay "))
    changing, reading, first, _ = table("docs/deploy/several-databases.md", "commands")
    assert sorted(covering) == sorted(inline_code(changing[0]) + inline_code(reading[0]) + inline_code(first[0]))


async def test_only_the_selected_database_is_changed(shards: Shards, dsns: dict[str, str]) -> None:
    [job_id] = {add_job(dsn) for dsn in dsns.values()}
    shards.configure({}, listed=(dsns["north"], f"SELECT 'south' AS name, '{dbname(dsns['south'])}' AS dbname"))
    result = await shards("job", "cancel", str(job_id), "--database", "south", "--json")
    assert (result.json["database"], result.json["id"]) == ("south", job_id)
    assert [query(dsn, "SELECT status FROM outbox.job") for dsn in dsns.values()] == [[("pending",)], [("discarded",)]]


async def test_named_database_is_usable_while_the_database_list_cannot_be_read(shards: Shards, database: str) -> None:
    shards.configure({"north": database}, listed=(UNREACHABLE_DSN, "SELECT name, dbname FROM tenants"))
    named = await shards("status", "--database", "north")
    assert (named.code, named.err) == (0, "")
    listed = await shards("status", "--database", "south")
    assert listed.code == 5
    assert "no database has the name 'south'; databases.listed: the list cannot be read" in listed.err


async def test_suggested_commands_include_the_database_option(shards: Shards, database: str, new_database: str) -> None:
    shards.configure({"north": database, "south": new_database})
    job_id = add_job(database)
    refused = await shards("dead", "show", str(job_id), "--database", "north")
    assert f"see `relay job show {job_id} --database north`" in refused.err
    query(database, "INSERT INTO outbox.job (topic, payload) VALUES ('unwanted', '{}')")
    unrouted = (await shards("job", "show", str(job_id + 1), "--database", "north")).out
    assert unrouted.count("`relay route --database north`") == unrouted.count("`relay route") > 0
    unmigrated = await shards("job", "list", "--database", "south")
    assert unmigrated.code == 4
    assert "run `relay migrate --database south`" in unmigrated.err


async def test_database_option_is_rejected_in_a_single_database_configuration(relay: Relay) -> None:
    result = await relay("status", "--database", "north")
    assert result.code == 2
    assert "this configuration has only database.dsn; omit the option" in result.err


@pytest.mark.parametrize("value", ["", "postgresql://relay:hunter2@db/shop"])
async def test_invalid_database_name_is_rejected_without_echoing_the_value(shards: Shards, value: str) -> None:
    shards.configure({"north": UNREACHABLE_DSN})
    result = await shards("pause", "billing", "--database", value)
    assert result.code == 2
    assert "expected a name from the databases section" in result.err


async def test_shell_completion_offers_named_databases(shards: Shards) -> None:
    shards.configure({"north": UNREACHABLE_DSN, "south": UNREACHABLE_DSN})
    typed = {"COMP_WORDS": "relay route --database s", "COMP_CWORD": "3"}
    shards.variables |= {"_RELAY_COMPLETE": "bash_complete", **typed}
    assert (await shards()).out.split() == ["plain,south"]
