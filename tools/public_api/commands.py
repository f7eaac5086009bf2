"""Runs CLI commands to record their public interface: exit codes, JSON keys and accepted configuration formats."""

import asyncio
import contextlib
import json
import os
import re
import signal
from collections.abc import Iterable, Iterator

import httpx

from tests.support.command import ForkedProcess
from tests.support.waiting import WAIT_TIMEOUT_S
from tools.public_api import shapes
from tools.public_api.outbox import DETAIL_JOBS, Outbox

# In these command lines, `{name}` is replaced by the id of the destination billing's job with that name.
BEFORE_SYNC = ("migrate", "migrate --check", "migrate --sql", "check --json", "sync --json")
READS = (
    "check --schema --json",
    "dead list --json",
    "dead groups --json",
    "dead show {dead} --json",
    "job list --json",
    *(f"job show {{{job}}} --payload --json" for job in DETAIL_JOBS),
    "job show {held} --json",
    "status --json",
    "status search --json",
    'try-filter billing --filter {{"path":"$.a","exists":true}} --json',
    "try-request search --json",
    "timer list --json",
)
CHANGES = (
    "dead discard {to_discard} --yes --why test --json",
    "dead redrive {to_redrive} --yes --why test --json",
    "dead redrive {binary} --yes --why test --json",
    "dead redrive {scheduled} --yes --json",
    "job cancel {to_cancel} --why test --json",
    "job cancel {running} --json",
    "job cancel --destination gone --limit 1 --yes --json",
    "job erase {to_erase} --yes --why test --json",
    "job retry {retrying} --yes --json",
    "job show {to_cancel} --payload --json",
    "ping billing --dry-run --json",
    "ping billing --json",
    "ping search --json",
    "route --json",
    "timer cancel --name to_cancel --yes --why test --json",
    "pause billing --why test",
    "replay --destination billing --since 1h --dry-run --json",
    "replay --destination billing --since 1h --yes --why test --json",
    "replay stop 1 --json",
    "resume billing",
)
# These commands run after the replays have finished and `archive` has replaced `search` in the configuration.
LAST = (
    "replay list --json",
    "replay show 1 --json",
    "backfill archive --from billing --since 1h --json",
    "sync --retire search --dry-run --json",
    "sync --retire search --json",
    "advance-ids --json",
    "compression --json",
    "compression disable --json",
    "compression enable --json",
    "capture add public.sale --topic order --column id --changed id --tenant account --as-text id --json",
    "capture example public.sale",
    "capture snapshot public.sale --destination billing --json",
    "capture snapshot public.sale --destination billing --abort --json",
    "capture snapshot public.sale --destination unknown",
    "capture compare sales --all --json",
    "capture snapshot sales --destination billing --json",
    "capture list --json",
    "capture --json",
    "capture export",
    "capture dismiss public.sale --json",
    "capture remove public.spare --json",
    "operations --json",
)

# Documented YAML syntax that a stricter parser might reject. Only the accepted files are recorded in the baseline.
_FILES = {
    "%YAML 1.1": "%YAML 1.1\n---\nlog: {level: info}\n",
    "%YAML 1.2": "%YAML 1.2\n---\nlog: {level: info}\n",
    "a byte order mark and CRLF": "\ufefflog:\r\n  level: info\r\n",
    "a merge key": "replica: {<<: {poll_s: 1}}\n",
    "a reused anchor name": "replica: {poll_s: &a 1}\nretention: {sweep_s: &a 2, attempt_s: *a}\n",
    "the word no as text": "replica: {name: no}\n",
}


async def wait_until_repeatable(outbox: Outbox, line: str) -> None:
    """Waits until a command's exit code no longer depends on how quickly the earlier commands ran."""
    # A backfill in a new outbox reserves ids that are about 11 s ahead of the clock.
    if line.startswith("advance-ids"):
        await outbox.wait_for(
            "SELECT last_value FROM outbox.job_id_seq WHERE last_value > extract(epoch FROM clock_timestamp()) * 1e6"
        )


async def run(outbox: Outbox, lines: Iterable[str]) -> set[str]:
    """Runs commands in sequence, and returns baseline entries for their exit codes and JSON keys."""
    found = set()
    for line in lines:
        await wait_until_repeatable(outbox, line)
        code, output, _ = await outbox.relay(*line.format_map(outbox.jobs.get("billing", {})).split())
        found.add(f"exit relay {line}: {code}")
        if "--json" in line:
            found |= keys(re.sub(r"\{\w+\}", "ID", line), output)
    return found


def keys(line: str, output: str) -> set[str]:
    """Returns baseline entries for the keys in a command's JSON output."""
    name = re.sub(r" --(json|yes|why test)", "", line)
    return {
        f"json relay {name}: {entry}"
        for each in output.splitlines()
        for entry in shapes.describe_value(json.loads(each))
    }


async def configurations(outbox: Outbox) -> set[str]:
    """Returns baseline entries for the configuration file formats that the relay accepts."""
    file, found = outbox.folder / "form.yaml", set()
    for name, text in _FILES.items():
        file.write_bytes(text.encode())
        code, _, _ = await outbox.relay(
            "migrate", "--check", RELAY_CONFIG=str(file), RELAY_DATABASE_DSN=outbox.installation.dsn
        )
        if code == 0:
            found.add(f"configuration with {name}: accepted")
    return found


async def failures(outbox: Outbox, unmigrated: str) -> set[str]:
    """Returns baseline entries for the exit codes of failing commands. `unmigrated` is an empty database's DSN."""
    unreachable = f"host={outbox.folder}"
    cases = {
        "an invalid setting": ("status", {"RELAY_LOG_LEVEL": "loud"}),
        "an unknown option": ("status --unknown", {}),
        "an unknown destination": ("pause unknown", {}),
        "an unknown job": ("job show 999999", {}),
        "an unmigrated database": ("status", {"RELAY_DATABASE_DSN": unmigrated}),
        "an unreachable database": ("status", {"RELAY_DATABASE_DSN": unreachable}),
        "a difference": ("migrate --check", {"RELAY_DATABASE_DSN": unmigrated}),
        "a fault": ("check", {"RELAY_DATABASE_DSN": unmigrated}),
        "no terminal": ("dead discard --all", {}),
    }
    found = set()
    for name, (line, variables) in cases.items():
        code, _, _ = await outbox.relay(*line.split(), **variables)
        found.add(f"exit relay {line}, with {name}: {code}")
    return found | await _unwritable(outbox) | await _interrupted(outbox)


async def disarm(outbox: Outbox, copy: str) -> set[str]:
    """Returns baseline entries for `relay disarm-copy`. `copy` is the DSN of the empty database surfaces_copy."""
    await outbox.relay("migrate", RELAY_DATABASE_DSN=copy)
    found = set()
    for line in ("disarm-copy other", "disarm-copy surfaces_copy --dry-run --json", "disarm-copy surfaces_copy --json"):
        code, output, _ = await outbox.relay(*line.split(), RELAY_DATABASE_DSN=copy)
        found |= {f"exit relay {line}: {code}", *keys(line, output)}
    return found


async def until_idle(outbox: Outbox, empty: str) -> set[str]:
    """Returns baseline entries for `relay run --until-idle`. `empty` is the DSN of an empty database."""
    await outbox.relay("migrate", RELAY_DATABASE_DSN=empty)
    line = "run --until-idle --time-limit 1m --json"
    code, output, _ = await outbox.relay(*line.split(), RELAY_DATABASE_DSN=empty)
    return {f"exit relay {line}: {code}", *keys(line, output)}


async def _unwritable(outbox: Outbox) -> set[str]:
    reader, closed_pipe = os.pipe()
    os.close(reader)
    found = set()
    for name, output in {"a closed pipe": closed_pipe, "unwritable output": os.open(os.devnull, os.O_RDONLY)}.items():
        with _started(outbox, "migrate --sql", output) as process:
            found.add(f"exit relay migrate --sql, with {name}: {await _ended(process)}")
    return found


async def _interrupted(outbox: Outbox) -> set[str]:
    """Sends SIGINT to a command that is waiting for its database, and returns a baseline entry for the exit code."""
    connections = asyncio.Queue()
    async with await asyncio.start_server(lambda _, writer: connections.put_nowait(writer), "127.0.0.1") as silent:
        dsn = f"host=127.0.0.1 port={silent.sockets[0].getsockname()[1]}"
        with (
            _started(outbox, "status", os.open(os.devnull, os.O_WRONLY), RELAY_DATABASE_DSN=dsn) as process,
            contextlib.closing(await connections.get()),
        ):
            os.kill(process.pid, signal.SIGINT)
            return {f"exit relay status, with SIGINT: {await _ended(process)}"}


async def tail(outbox: Outbox) -> set[str]:
    """Returns baseline entries for the JSON keys of `relay tail`. Requires a running replica."""
    reader, writer = os.pipe()
    with os.fdopen(reader) as output, _started(outbox, "tail --entity tailed --json", writer):
        line = asyncio.create_task(_next_json(output))
        # `relay tail` prints only attempts that finish after it starts, and does not signal that it has started. Keep
        # inserting jobs until it prints a line.
        while not line.done():
            await outbox.insert("billing", {"entity_key": "tailed"})
            await asyncio.wait([line], timeout=0.5)
    return keys("tail", line.result())


async def listen(outbox: Outbox) -> set[str]:
    """Returns baseline entries for the JSON keys of `relay listen`."""
    headers = {"Idempotency-Key": "key-1", "Relay-Topic": "order.paid", "Relay-Entity-Key": "1"}
    reader, writer = os.pipe()
    with os.fdopen(reader) as output, _started(outbox, "listen --port 0 --json", writer):
        [url] = re.findall(r"http://[\d.:]+", await asyncio.to_thread(output.readline))
        async with httpx.AsyncClient(timeout=WAIT_TIMEOUT_S, trust_env=False) as client:
            await client.post(url, json={}, headers=headers | {"Relay-Sequence": "1", "Relay-Attempt": "1"})
        line = await _next_json(output)
    # Skip the keys under `headers`, which only echo the request above.
    return {entry for entry in keys("listen", line) if "headers." not in entry}


@contextlib.contextmanager
def _started(outbox: Outbox, line: str, output: int, **variables: str) -> Iterator[ForkedProcess]:
    """Starts a command that writes stdout and stderr to the descriptor `output`. Kills the command on exit."""
    environment = outbox.installation.environment | variables
    process = ForkedProcess(line.split(), environment, outbox.folder, stdout=output, stderr=output)
    os.close(output)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


async def _next_json(output: Iterable[str]) -> str:
    """Returns the next JSON line, skipping stderr lines, or an empty string if the command exits without JSON."""
    return await asyncio.to_thread(next, (line for line in output if line.startswith("{")), "")


async def _ended(process: ForkedProcess) -> int:
    return await asyncio.to_thread(process.wait)
