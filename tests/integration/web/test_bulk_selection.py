"""A bulk action on the dashboard selects only the jobs that its list and its preview showed."""

import html
import re
import shlex
from urllib.parse import parse_qsl, urlencode, urlsplit

import httpx
import pytest

from relay.cli import dead, job, route
from relay.operator.replay import replays
from relay.web.admin import service
from relay.web.admin.bulk_links import bulk_command
from relay.web.admin.params import DEAD_FILTERS, JOB_FILTERS
from tests.integration.web.pages import listed_job_ids
from tests.support.queries import SMALL_IDS_SQL, Connection, column
from tests.support.web.dashboard import TOKENS, ServedDashboard

#: For each filter, a value that matches job 1 of TWO_JOBS but not job 2. The tests fail for a filter without an entry.
#: None marks a filter that cannot distinguish two dead letters or two unrouted jobs.
SAMPLES = {
    "destination": "billing",
    "tenant": "acme",
    "topic": "order.*",
    "entity": "order-1",
    "since": "1h",
    "until": "1h",
    "error": "503",
    "exact_error": "status: 503",
    "key": "key-1",
    "payload": "$.first",
    **dict.fromkeys(("status", "sort", "discard_reason", "due")),
}
# Both jobs have the same failure time but different creation times. This catches a link that turns a filter on the
# creation time into a filter on the failure time.
TWO_JOBS = """
WITH jobs AS (
    INSERT INTO outbox.job (destination, tenant, topic, entity_key, idempotency_key, payload, created_at, status,
                            finished_at, attempts, claims)
    SELECT CASE WHEN %(status)s <> 'unrouted' THEN destination END, tenant, topic, entity, key, payload::json,
           now() - age::interval, %(status)s,
           CASE WHEN %(status)s = 'dead' THEN now() - %(first_age)s::interval END, 1, 1
      FROM (VALUES ('billing', 'acme', 'order.paid', 'order-1', 'key-1', '{"first": true}', %(first_age)s),
                   ('search', 'globex', 'user.added', 'user-2', 'key-2', '{}', %(second_age)s))
           AS v (destination, tenant, topic, entity, key, payload, age)
    RETURNING id
)
INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s)
SELECT id, 1, 1, 'r', 'status', 502 + id, 0 FROM jobs
"""
ONE_JOB = """
INSERT INTO outbox.job (destination, topic, payload, status, holds_lane, finished_at, run_at, attempts, claims)
VALUES ('billing', %(topic)s, '{}', %(status)s, %(status)s = 'pending',
        CASE WHEN %(status)s <> 'pending' THEN now() END, now() + interval '1 h', 1, 1)
"""
DELIVER = "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now()"
NARROWING = [name for name in JOB_FILTERS if SAMPLES.get(name, "missing")]
_ACTION = re.compile(r'href="(/admin/(?:dead\?|route|[^"]*all=1)[^"]*|/admin/dead)"')


@pytest.fixture(autouse=True)
async def _without_triggers(connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{*}')")
    await connection.execute("SET session_replication_role = replica")


async def add(connection: Connection, status: str, topic: str = "a") -> None:
    await connection.execute(ONE_JOB, {"status": status, "topic": topic})


def content(page: httpx.Response) -> str:
    return page.raise_for_status().text.split("<main")[1]


def hidden_fields(page: httpx.Response) -> dict[str, str]:
    fields = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', content(page))
    return {name: html.unescape(value) for name, value in fields}


async def offered_jobs(browser: httpx.AsyncClient, path: str) -> set[int]:
    """Follows the bulk action links from a page recursively, and returns the ids of the jobs they would change."""
    page = await browser.get(path)
    if path.startswith("/admin/route"):
        links = re.findall(r'href="(/admin/jobs\?status=unrouted[^"]*)"', content(page))
        return {job_id for link in links for job_id in await listed_job_ids(browser, link)}
    ids = {int(each) for each in hidden_fields(page).get("ids", "").split(",") if each}
    is_list = urlsplit(path).path in {"/admin/jobs", "/admin/dead", "/admin/dead/groups"}
    for link in {html.unescape(each) for each in _ACTION.findall(content(page))} if is_list else ():
        if urlsplit(link).path != urlsplit(path).path:  # the "Clear" link leads to the same list
            ids |= await offered_jobs(browser, link)
    return ids


async def test_bulk_actions_on_a_filtered_list_select_only_the_listed_jobs(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    offered = {}
    for status in ("dead", "unrouted", "pending"):
        for name in NARROWING:
            if (status, name) == ("unrouted", "destination"):
                continue
            ages = ("9 days", "5 min") if name == "until" else ("5 min", "9 days")
            await connection.execute("DELETE FROM outbox.job; DELETE FROM outbox.attempt")
            await connection.execute("ALTER TABLE outbox.job ALTER id RESTART")
            await connection.execute(SMALL_IDS_SQL)
            await connection.execute(TWO_JOBS, {"status": status, "first_age": ages[0], "second_age": ages[1]})
            query = urlencode({name: SAMPLES[name], **({"since": "30d"} if name == "payload" else {})})
            paths = [f"/admin/jobs?status={status}&{query}"]
            if status == "dead" and name in DEAD_FILTERS and name not in {"since", "until"}:
                paths += [f"/admin/dead?{query}", f"/admin/dead/groups?{query}"]
            offered |= {path: await offered_jobs(admin, path) for path in paths}
    assert {path: ids for path, ids in offered.items() if ids != {1}} == {}


async def test_search_form_keeps_every_filter(admin: httpx.AsyncClient) -> None:
    filters = SAMPLES | {"status": "pending", "sort": "oldest", "discard_reason": "expired", "due": "now"}
    form = content(await admin.get("/admin/jobs", params=filters)).split('<form id="filters"')[1].split("</form>")[0]
    assert set(re.findall(r' name="(\w+)"', form)) == set(JOB_FILTERS)


@pytest.mark.parametrize("path", ["jobs", "dead", "dead/groups"])
async def test_preview_link_pins_a_relative_time_filter_to_when_the_list_was_shown(
    admin: httpx.AsyncClient, connection: Connection, path: str
) -> None:
    await add(connection, "dead")
    [*_, link] = re.findall(r'href="([^"]*all=1[^"]*)"', content(await admin.get(f"/admin/{path}?until=0s")))
    await add(connection, "dead")
    assert await offered_jobs(admin, html.unescape(link)) == {1}


async def test_dead_letter_group_has_no_redrive_link_if_its_topic_matches_other_groups(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    for topic in ("order.*", "order.paid", "order.paid "):
        await add(connection, "dead", topic)
    links = re.findall(r'href="([^"]*redrive\?all=1[^"]*)"', content(await admin.get("/admin/dead/groups")))
    assert [dict(parse_qsl(html.unescape(link)))["topic"] for link in links] == ["order.paid"]


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("dead/redrive?destination=billing", "dead"),
        ("dead/discard?destination=billing", "dead"),
        ("jobs/retry?destination=billing", "pending"),
        ("jobs/cancel?destination=billing", "pending"),
        ("destinations/billing/send", "pending"),
    ],
)
async def test_confirmed_bulk_action_skips_jobs_added_after_the_preview(
    admin: httpx.AsyncClient, connection: Connection, path: str, status: str
) -> None:
    await add(connection, status)
    preview = await admin.get(f"/admin/{path}")
    await add(connection, status)
    await admin.post(preview.url.path, data=hidden_fields(preview))
    assert await column(connection, "SELECT job_id FROM outbox.operation WHERE job_id IS NOT NULL") == [1]


@pytest.mark.parametrize(
    ("path", "shown"),
    [
        ("dead/discard?all=1", "Filters: none."),
        ("dead/redrive?all=1&topic=a&until=0s", "Filters: topic a, until 0s."),
        ("dead/redrive?all=1&error=<b>", "Filters: error &lt;b&gt;."),
        ("jobs/erase?all=1&status=done&sort=oldest", "Filters: status done."),
        ("dead/redrive?destination=billing", "Filters: destination billing."),
        ("replays/new?destination=billing&topic=a&limit=5", "Filters: destination billing, topic a, limit 5."),
    ],
)
async def test_preview_names_the_filters_that_it_applied(
    admin: httpx.AsyncClient, connection: Connection, path: str, shown: str
) -> None:
    for status in ("dead", "done"):
        await add(connection, status)
    assert shown in re.sub("</?code>", "", content(await admin.get(f"/admin/{path}")))


async def test_redrive_confirmed_twice_does_not_resend_the_delivered_job(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await add(connection, "dead")
    form = hidden_fields(await admin.get("/admin/dead/redrive?all=1"))
    await admin.post("/admin/dead/redrive", data=form)
    await connection.execute(DELIVER)
    await admin.post("/admin/dead/redrive", data=form)
    assert await column(connection, "SELECT status FROM outbox.job") == ["done"]


@pytest.mark.parametrize("has_ended", [False, True], ids=["while it runs", "after it has ended"])
async def test_replay_confirmed_twice_starts_once(
    admin: httpx.AsyncClient, connection: Connection, *, has_ended: bool
) -> None:
    await add(connection, "done")
    form = hidden_fields(await admin.get("/admin/replays/new?destination=billing"))
    await admin.post("/admin/replays", data=form)
    if has_ended:
        await connection.execute(DELIVER)
        await connection.execute("UPDATE outbox.replay SET ended_at = now()")
    assert (await admin.post("/admin/replays", data=form)).status_code == 409
    assert await column(connection, "SELECT count(*) FROM outbox.replay") == [1]


async def test_cancel_preview_reports_running_jobs_as_rejected(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await add(connection, "pending")
    await connection.execute("UPDATE outbox.job SET status = 'running', locked_by = 'r 1', locked_until = run_at")
    await add(connection, "pending")
    page = await admin.get("/admin/jobs/cancel?destination=billing")
    assert "1 job would be cancelled (billing 1), 1 rejected" in page.text


@pytest.mark.parametrize("scanned", [100, 1], ids=["counted in one request", "counted in parts"])
async def test_replay_skips_jobs_that_are_delivered_after_the_preview(
    admin: httpx.AsyncClient, connection: Connection, monkeypatch: pytest.MonkeyPatch, scanned: int
) -> None:
    monkeypatch.setattr(replays, "_BATCH_SIZE", scanned)
    monkeypatch.setattr(replays, "MAX_COUNT_BATCHES", 1)
    await add(connection, "done")
    preview = await admin.get("/admin/replays/new?destination=billing&since=1h")
    await add(connection, "done")
    await admin.post("/admin/replays", data=hidden_fields(preview))
    replayed = "SELECT j.id FROM outbox.job j JOIN outbox.replay r ON j.finished_at BETWEEN r.since AND r.until"
    assert await column(connection, replayed) == [1]


async def test_truncated_preview_suggests_a_cli_command_with_the_same_filters(
    admin: httpx.AsyncClient, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "MAX_BULK_JOBS", 1)
    for _ in range(2):
        await add(connection, "dead", "it's")
    page = await admin.get("/admin/dead/discard", params={"all": "1", "destination": "billing", "topic": "it's"})
    [command] = re.findall("<code>(relay .*?)</code>", content(page))
    words = ["relay", "dead", "discard", "--destination", "billing", "--topic", "it's"]
    assert shlex.split(html.unescape(command)) == words


def test_cli_command_is_suggested_only_if_it_supports_the_filter() -> None:
    commands = {
        "dead redrive": dead.redrive,
        "dead discard": dead.discard,
        "job retry": job.retry,
        "job cancel": job.cancel,
        "route": route.route,
    }
    for words, command in commands.items():
        options = {flag for parameter in command.params for flag in parameter.opts}
        for name in set(JOB_FILTERS) - {"sort", "discard_reason"}:
            flag = f"--{name.replace('_', '-')}"
            assert bulk_command(words, {name: "x"}) == (f"relay {words} {flag} x" if flag in options else None)


async def test_unsupported_filter_is_rejected_instead_of_ignored(admin: httpx.AsyncClient) -> None:
    bearer = {"Authorization": f"Bearer {TOKENS['admin']}"}
    lists = ("dead", "dead/groups", "api/v1/dead", "api/v1/dead/groups")
    paths = [f"{path}?{name}=x" for path in lists for name in set(JOB_FILTERS) - {*DEAD_FILTERS, "sort"}]
    for path in (*paths, "dead/discard?all=1&id=1", "api/v1/operations?destination=ep.*"):
        assert (await admin.get(f"/admin/{path}", headers=bearer)).status_code == 400, path
    assert (await admin.post("/admin/api/v1/route?tenant=a", json={"ids": []}, headers=bearer)).status_code == 400


async def test_audit_log_api_sets_the_more_flag_when_the_list_is_truncated(
    dashboard: ServedDashboard, connection: Connection
) -> None:
    record = "INSERT INTO outbox.operation (actor, verb) SELECT 'Ada', 'pause' FROM generate_series(1, 60)"
    async with dashboard.api_client(TOKENS["viewer"]) as program:
        for more in (False, True):
            await connection.execute(record)
            assert (await program.get("/admin/api/v1/operations")).json()["more"] is more


async def test_payload_search_names_the_jobs_that_it_could_not_search(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    [job_id] = await column(
        connection,
        "INSERT INTO outbox.job (destination, topic, payload) VALUES ('billing', 'a', '1e999999') RETURNING id",
    )
    query = urlencode({"since": "1h", "payload": "$ > 0"})
    for path in (f"/admin/jobs?{query}", f"/admin/jobs/erase?all=1&{query}"):
        assert re.search(rf"1 job could not be searched[^<]*: {job_id}\b", content(await admin.get(path)))
