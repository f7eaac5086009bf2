"""When a command is unknown or does not apply to a job, the error suggests the right command."""

import re
import shlex

import pytest

from tests.integration.cli.jobs import DEAD, DONE, Insert
from tests.integration.cli.running import Relay

RETRYING = {"claims": "1", "attempts": "1", "run_at": "now() + interval '1 h'"}


@pytest.mark.parametrize(
    ("typed", "state", "meant"),
    [
        ("job retry", {**DEAD, "holds_lane": "false"}, "dead redrive"),
        ("job retry", DONE, "dead redrive"),
        ("dead redrive", RETRYING, "job retry"),
        ("dead discard", RETRYING, "job cancel"),
    ],
)
async def test_command_rejected_for_a_job_status_suggests_a_command_that_works(
    relay: Relay, insert: Insert, typed: str, state: dict[str, str], meant: str
) -> None:
    job = await insert(**state)
    refusal = await relay(*typed.split(), str(job), "--yes")
    [command] = re.findall("`relay (.*)`", refusal.err)
    assert (refusal.code, command) == (5, f"{meant} {job}")
    assert (await relay(*shlex.split(command), "--yes")).code == 0


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("dead retry", "Did you mean `relay dead redrive`?"),
        ("job redrive", "Did you mean `relay dead redrive`?"),
        ("job delete", "Did you mean `relay job cancel` or `relay job erase`?"),
        ("endpoint create", "Did you mean `relay endpoint add`?"),
        ("dead frobnicate", "Available `relay dead` commands: discard, groups, list, redrive, show."),
    ],
)
async def test_unknown_subcommand_suggests_valid_commands(run_relay: Relay, typed: str, advice: str) -> None:
    result = await run_relay(*typed.split(), "2")
    assert (result.code, advice in result.err) == (2, True), result.err


@pytest.mark.parametrize(
    ("typed", "suggests"), [("unpause", False), ("job cancel --no-dry-run", False), ("status --jsn", True)]
)
async def test_similar_name_is_suggested_only_for_a_typo(run_relay: Relay, typed: str, *, suggests: bool) -> None:
    result = await run_relay(*typed.split())
    assert (result.code, "Did you mean" in result.err) == (2, suggests)


@pytest.mark.parametrize(("option", "error"), [("--rate=5", "--rate: not an option"), ("--json", "put --json after")])
async def test_misplaced_replay_option_is_reported_by_its_flag_name(run_relay: Relay, option: str, error: str) -> None:
    result = await run_relay("replay", option, "list")
    assert (result.code, error in result.err) == (2, True)
