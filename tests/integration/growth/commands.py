"""Growth test cases for CLI commands. The filter cases are generated from each command's options."""

import shlex
from collections.abc import Iterator

import click

from relay.cli.main import main
from tests.integration.growth.cases import Case, GrowthLimit, filter_values
from tests.support.schema.tracker import sale_capture

BOUNDED, STEPS = GrowthLimit.BOUNDED, GrowthLimit.STEPS

NOT_RUN = {
    "demo": "It has a database of its own.",
    "export-topics": "It reads only the configuration.",
    "listen": "It has no database.",
    "portal": "It serves the pages that routes.py asks for.",
}
#: These options do not filter jobs.
NEUTRAL = {
    *("--inherit", "--drop-topic", "--drop-capture", "--restore-column", "--offline"),
    *("--config", "--database", "--json", "--by", "--why", "--yes", "--dry-run", "--rate", "--skip-unreachable"),
    *("--sql", "--after", "--roles", "--fail-on-findings", "--time-limit", "--for", "--once", "--user", "--column"),
    *("--changed", "--shape", "--as-text", "--backlog", "--description", "--header", "--no-headers", "--secret"),
    *("--url", "--on-dead", "--filter", "--despite-sessions", "--cursor", "--migrate", "--wait", "--run-with"),
}


def _below(name: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    if not isinstance(command, click.Group) or command.invoke_without_command:
        yield name, command
    for word, each in getattr(command, "commands", {}).items():
        yield from _below(f"{name} {word}", each)


COMMANDS = dict(found for name, command in main.commands.items() for found in _below(name, command))


def filter_options(name: str) -> dict[str, click.Option]:
    """Returns the command's options that can filter jobs."""
    options = [each for each in COMMANDS[name].params if isinstance(each, click.Option)]
    return {each.opts[0]: each for each in options if each.opts[0] not in NEUTRAL}


def command_name(line: str) -> str:
    """Returns the name of the command or subcommand that a command line runs."""
    first, second, *_ = *line.split(), ""
    return f"{first} {second}" if f"{first} {second}" in COMMANDS else first


def _filtered(line: str, *, of_entity: GrowthLimit = BOUNDED, but: str = "") -> Iterator[Case]:
    """Yields a case for each sample value of each of the command's filters, except the flags listed in `but`."""
    for flag, option in filter_options(command_name(line)).items():
        if option.is_flag or flag in {*line.split(), *but.split()}:
            continue
        # Only the first value runs in short mode, because the HTTP routes test every value with the same statements.
        for place, value in enumerate(filter_values(flag[2:].replace("-", "_"), getattr(option.type, "choices", ()))):
            whole = of_entity if flag == "--entity" else STEPS
            yield Case("command", f"{line} {flag} {shlex.quote(value)}", whole, is_long=place > 0)


def _lines(whole: GrowthLimit, *lines: str, story: str = "", code: int = 0) -> list[Case]:
    return [Case("command", line, whole, story, code=code) for line in lines]


def _add_archive(outbox) -> None:
    outbox.configure({"archive": {}})


def _vacuum(outbox) -> None:
    """Removes the previous case's dead index entries, which the next query for the highest id would have to scan."""
    outbox.connection.execute("VACUUM (INDEX_CLEANUP ON) outbox.job")


def _orphan_a_response(outbox) -> None:
    """Stores a response for job 999999999, which does not exist."""
    outbox.connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s, response) "
        "VALUES (999999999, 1, 1, 'earlier', 'status', '422', 0, 'no')"
    )


def _subscribe_to_all(outbox) -> None:
    outbox.connection.execute("UPDATE outbox.destination SET topics = '{*}' WHERE name = 'search'")


def _remove_billing(outbox) -> None:
    outbox.installation.configure({"search": {"url": outbox.receiver.url("/search")}})


def _create_table(outbox) -> None:
    outbox.connection.execute("CREATE TABLE public.sale (id integer PRIMARY KEY, account text)")
    outbox.connection.execute("INSERT INTO public.sale VALUES (1, 'acme')")
    outbox.connection.execute(sale_capture("sales"))


_COPYING = {"script": _add_archive, "interrupted_in": "backfill_copy"}
_JOBS = ("done", "dead", "blocked", "retrying", "scheduled", "due", "discarded", "unrouted", "ep_dead", "ep_due")

READS = [
    *_lines(BOUNDED, *(f"job show {{{job}}}" for job in _JOBS), "job show {done} --payload", "dead show {dead}"),
    *_lines(STEPS, "job show key-new", "job show --key key-new"),
    *_lines(STEPS, "job show none", code=5),
    *_lines(STEPS, "job list", "job list --status pending --sort newest --error 422"),
    *_lines(STEPS, "job list --since 1d --payload '$.order == 0'", "job list --status blocked --sort oldest"),
    *_lines(BOUNDED, "job list --status waiting --entity one"),
    *_filtered("job list", of_entity=STEPS, but="--payload"),
    *_filtered("job retry --dry-run", but="--limit"),
    *_filtered("job cancel --dry-run", but="--limit"),
    *_lines(STEPS, "job retry --all --dry-run", "job cancel --unrouted --dry-run"),
    *_lines(
        STEPS,
        "job erase --why asked --entity one --discard --dry-run",
        "job erase --why asked --idempotency-key key-new --discard --dry-run",
    ),
    *_lines(STEPS, "dead list", "dead groups", "dead redrive --all --force --dry-run", "dead discard --all --dry-run"),
    *_filtered("dead list", of_entity=STEPS),
    *_filtered("dead groups", of_entity=STEPS),
    *_filtered("dead redrive --force --dry-run", of_entity=STEPS, but="--limit --discard-reason"),
    *_lines(STEPS, "dead redrive --discard-reason expired --destination billing --dry-run"),
    *_filtered("dead discard --dry-run", of_entity=STEPS, but="--limit"),
    *_filtered("timer list", of_entity=STEPS),
    *_filtered("timer cancel --dry-run", of_entity=STEPS),
    *_lines(STEPS, "timer list --set-aside", "timer cancel --set-aside --dry-run"),
    *_lines(STEPS, "status", "status billing", "status --details", "check", "migrate --check"),
    # This command exits with 1 because it reports the fillfactor that incident.py sets on the indexes.
    *_lines(STEPS, "check --schema", code=1),
    *_lines(BOUNDED, "capture", "capture list", "operations", "replay list", "ping billing --dry-run"),
    *_lines(BOUNDED, "check-served --wait 0s"),
    *_filtered("operations"),
    *_filtered('try-filter billing --filter \'{{"path":"$.order","exists":true}}\''),
    *_filtered("try-request billing"),
    *_lines(STEPS, "pause billing --dry-run", "route --dry-run", "route --topic order.paid --force --dry-run"),
    *_lines(STEPS, "replay --destination billing --since 1d --dry-run"),
    *_lines(STEPS, "replay --destination billing --since 1d --force --dry-run"),
    *_lines(STEPS, "replay --destination billing --since 1d --entity one --with-later --dry-run"),
    *_filtered("replay --destination billing --since 1d --dry-run", of_entity=STEPS),
    *_lines(BOUNDED, "endpoint list", "endpoint list acme", "endpoint show {down}", "endpoint secret {down}"),
    *_filtered("endpoint list"),
    *_lines(BOUNDED, "endpoint jobs {down}", "endpoint rekey --dry-run"),
    *_filtered("endpoint jobs {down}", of_entity=STEPS),
    *_lines(STEPS, "endpoint jobs {quiet}", "endpoint erase-tenant acme --dry-run"),
]

CHANGES = [
    *_lines(
        BOUNDED,
        "job retry {retrying} --reset-attempts --yes",
        "job retry --entity one --yes",
        "job cancel {due}",
        "job cancel {blocked}",
        "job cancel --entity one --yes",
        "job erase --why asked {done} --yes",
        "dead redrive {dead} --force --yes",
        "dead redrive {done} --with-later --dry-run",
        "dead redrive {done} --force --yes",
        "dead discard {dead} --yes",
        "ping search",
        "endpoint add acme http://127.0.0.1:9/ --topic order.paid --key new",
        "endpoint change {down} --topic order.paid --force",
        "endpoint rotate {down} --now",
        "endpoint test {quiet} --topic order.paid",
        "endpoint retry {down} {ep_retrying}",
        "endpoint resend {down} {ep_dead}",
        *(f"endpoint {verb} {{down}}" for verb in ("pause", "resume", "disable", "enable")),
        "endpoint rekey",
        "advance-ids --past 1000000000",
        "compression",
        story="one job",
    ),
    # This command exits with 1 because no replica is running.
    *_lines(BOUNDED, "ping-job billing --wait 0s", story="one job", code=1),
    Case("command", "job erase --why asked 999999999 --yes", story="one job", code=5, script=_orphan_a_response),
    *_lines(
        STEPS,
        "job retry --destination billing --limit 150 --yes",
        "job cancel --destination billing --limit 150 --yes",
        "job erase --why asked --entity one --discard --limit 150 --yes",
        "dead redrive --destination billing --limit 50 --yes",
        "dead discard --destination billing --limit 50 --yes",
        "timer cancel --topic order.paid --yes",
        "pause billing",
        "resume billing --now",
        "endpoint retry {down}",
        "endpoint resend {down} --since 1d",
        "endpoint resend {down} --filtered --force --since 1d",
        "endpoint resend {down} --delivered --since 1d --until 1h --topic order.paid --with-later",
        "endpoint stop-resend {down} --yes",
        "endpoint stop-resend {down} --force --yes",
        "replay --destination search --since 1d --yes",
        "replay show {replay}",
        "replay stop {replay}",
        "replay stop {replay} --force",
        "endpoint delete {down}",
        "endpoint erase-tenant acme --yes",
        "sync",
        "migrate",
        story="many jobs",
    ),
    *_lines(
        BOUNDED,
        "job list --entity one",
        "job list --status dead --entity one",
        "dead list --entity one",
        "dead groups --entity one",
        "dead redrive --force --dry-run --entity one",
        "dead discard --entity one --yes",
        "job erase --why asked --entity one --discard --dry-run",
        "replay --destination billing --entity one --since 1d --dry-run",
        story="one entity",
    ),
    Case("command", "backfill archive --from search --since 1d", STEPS, "backfill", code=130, **_COPYING),
    *_lines(STEPS, "backfill archive --abort", story="backfill"),
    Case("command", "backfill archive --from search --topic order.paid", STEPS, "backfill", script=_vacuum),
    Case("command", "sync", STEPS, "merge", script=_add_archive),
    Case("command", "backfill archive --from search --force", STEPS, "merge", code=130, interrupted_in="merge_copy"),
    *_lines(STEPS, "backfill archive --abort", "backfill archive --from search", story="merge"),
    Case("command", "sync --retire billing --dry-run", STEPS, "routing", script=_remove_billing),
    *_lines(STEPS, "sync --retire billing", story="routing"),
    Case("command", "route", STEPS, "routing", script=_subscribe_to_all),
    Case(
        "command",
        "capture add public.sale --topic order --tenant account --column id",
        story="capture",
        script=_create_table,
    ),
    *_lines(BOUNDED, "capture list", "capture export", "capture example public.sale", story="capture"),
    *_lines(
        STEPS,
        "capture snapshot public.sale --all --dry-run",
        "capture snapshot public.sale --destination search",
        "capture snapshot public.sale --destination search --abort",
        "capture compare sales --all",
        "capture snapshot sales --destination search",
        "capture dismiss public.sale",
        "capture remove public.sale",
        story="capture",
    ),
    *_lines(BOUNDED, "disarm-copy {database} --despite-sessions", story="copy"),
]
