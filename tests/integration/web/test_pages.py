"""The pages of the dashboard."""

import asyncio
import os
import re
import signal

import httpx
import pytest

from relay.model.destination import Destination
from relay.web.ui.submission import FORM_TOKEN
from tests.support.engine.fleets import add_mismatched_replicas
from tests.support.queries import Connection, one, until
from tests.support.receiver import Receiver, status
from tests.support.web.dashboard import TOKENS, ServedDashboard, form_token, site
from tests.support.web.seed import Seeded, record_traffic


async def test_markup_in_a_payload_is_escaped(admin: httpx.AsyncClient, seeded: Seeded) -> None:
    page = (await admin.get(f"/admin/jobs/{seeded.loose[0]}")).text
    assert "&lt;script&gt;document.title" in page
    assert "<script>" not in page
    assert "<img" not in page


async def test_markup_in_headers_errors_and_entity_keys_is_escaped(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, payload, headers, status, finished_at, claims)"
        " VALUES ('billing', 'a', '<i>e</i>', '{}', '{\"X-A\": \"<i>h</i>\"}', 'dead', now(), 1)"
    )
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s, response)"
        " VALUES (1, 1, 1, '<i>r</i>', 'status', '<i>d</i>', 1, '<i>a</i>')"
    )
    for path in ("/admin/", "/admin/dead", "/admin/jobs/1", "/admin/dead?error=%3Ci%3Ed", "/admin/dead/discard?id=1"):
        page = (await admin.get(path)).text
        assert (path, "<i>" in page) == (path, False)
        assert path.startswith("/admin/dead/") or "&lt;i&gt;" in page


async def test_control_characters_are_displayed_escaped_and_still_work_in_filters(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    key = "a\u202eb\x1b\nc"
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, body, content_type, status, finished_at, claims)"
        " VALUES ('billing', 'a', %s, %s, 'text/plain', 'dead', now(), 1)",
        (key, key.encode()),
    )
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s, response)"
        " VALUES (1, 1, 1, 'r', 'status', %s, 1, %s)",
        (key, key.encode()),
    )
    for path in ("/", "/destinations/billing", "/dead", "/dead/groups", "/jobs", "/jobs/1", "/attempts"):
        page = (await admin.get(f"/admin{path}")).text
        assert (path, re.findall("[\u202e\x1b]", page), r"a\u202eb\x1b\nc" in page) == (path, [], True)
    page = (await admin.get("/admin/dead", params={"entity": key})).text
    assert (f'name="entity" value="{key}"' in page, "1 shown." in page) == (True, True)


async def test_last_error_links_to_the_failed_jobs_latest_response(
    admin: httpx.AsyncClient, seeded: Seeded, connection: Connection
) -> None:
    async def followed(destination: str) -> tuple[int, list[str]]:
        page = (await admin.get(f"/admin/destinations/{destination}")).text
        [job_id] = re.findall(r'Last error</dt>.*?href="/admin/jobs/(\d+)#response"', page)
        shown = (await admin.get(f"/admin/jobs/{job_id}")).text
        return int(job_id), re.findall(r'aria-label="Latest response">[^<]*(upstream is down)', shown)

    await connection.execute(
        "UPDATE outbox.replica SET state = jsonb_set(state, '{billing,error,job}', to_jsonb(%s::bigint))",
        (seeded.loose[1],),
    )
    assert await followed("billing") == (seeded.loose[1], ["upstream is down"])
    for path in ("/admin/", "/admin/destinations"):
        assert f'href="/admin/jobs/{seeded.loose[1]}#response"' in (await admin.get(path)).text
    assert await followed("search") == (seeded.overtaken, ["upstream is down"])


async def test_job_page_handles_a_run_at_beyond_pythons_datetime_range(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, run_at)"
        " VALUES ('billing', 'a', '{}', '9999-12-31 23:59:59-05')"
    )
    page = await admin.get("/admin/jobs/1")
    assert page.status_code == 200
    assert "a time after the year 9999" in page.text


async def test_large_payload_is_truncated(admin: httpx.AsyncClient, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) VALUES ('a', 'b', to_json(repeat('x', 1000000)))"
    )
    page = (await admin.get("/admin/jobs/1")).text
    assert len(page) < 80_000
    assert "Truncated" in page
    assert "1,000,002 bytes" in page


async def test_dead_letters_are_paged(admin: httpx.AsyncClient, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, holds_lane, finished_at)"
        " SELECT 'billing', 'a', '{}', 'dead', false, now() FROM generate_series(1, 120)"
    )
    path, found = "/admin/dead?destination=billing", []
    for _ in range(3):
        page = (await admin.get(path)).text
        found += [int(job_id) for job_id in re.findall(r'name="id" value="(\d+)"', page)]
        link = re.search(r'rel="next" href="([^"]+)"', page)
        if link is None:
            break
        path = link[1].replace("&amp;", "&")
        assert "destination=billing" in path
    assert found == list(range(1, 121))


async def test_redrive_all_previews_and_changes_at_most_1000_jobs(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, holds_lane, finished_at)"
        " SELECT 'billing', 'a', '{}', 'dead', false, now() FROM generate_series(1, 1100)"
    )
    page = await admin.get("/admin/dead/redrive?all=1")
    assert "1,000 jobs would be redriven (billing 1000)" in page.text
    assert "These are only the first matches" in page.text
    [ids] = re.findall(r'name="ids" value="([\d,]+)"', page.text)
    done = await admin.post("/admin/dead/redrive", data={"form_token": form_token(page), "ids": ids})
    assert "1,000 jobs were redriven (billing 1000)" in done.text
    cursor = await connection.execute("SELECT status, count(*) FROM outbox.job GROUP BY status ORDER BY status")
    assert await cursor.fetchall() == [("dead", 100), ("pending", 1000)]


async def test_bulk_preview_without_matches_has_no_confirm_button(admin: httpx.AsyncClient, seeded: Seeded) -> None:
    assert seeded
    for path in ("dead/redrive", "dead/discard", "jobs/retry", "jobs/cancel", "jobs/erase"):
        page = (await admin.get(f"/admin/{path}?all=1&topic=nothing")).text
        assert (path, "0 jobs would be" in page, "<button class=" in page.split("<main")[1]) == (path, True, False)


async def test_redrive_rejects_a_job_that_is_no_longer_dead_after_the_preview(
    admin: httpx.AsyncClient, seeded: Seeded, connection: Connection
) -> None:
    page = await admin.get(f"/admin/dead/redrive?id={seeded.loose[0]}")
    await connection.execute(
        "UPDATE outbox.job SET status = 'done', finished_at = now() WHERE id = %s", (seeded.loose[0],)
    )
    done = await admin.post("/admin/dead/redrive", data={"form_token": form_token(page), "ids": str(seeded.loose[0])})
    assert "0 jobs were redriven, 1 rejected" in done.text
    cursor = await connection.execute("SELECT count(*) FROM outbox.job WHERE redrive")
    assert await cursor.fetchall() == [(0,)]


async def test_next_page_link_of_the_job_list_keeps_the_filters(admin: httpx.AsyncClient, seeded: Seeded) -> None:
    page = await admin.get("/admin/jobs?status=done&destination=search")
    [link] = re.findall(r'rel="next" href="([^"]+)"', page.text)
    assert "50 shown; more on the next page." in page.text
    page = await admin.get(link.replace("&amp;", "&"))
    assert "40 shown." in page.text
    assert f'href="/admin/jobs/{seeded.done}"' in page.text
    assert (await admin.get(f"/admin/jobs?q=%23{seeded.done}")).headers["location"] == f"/admin/jobs/{seeded.done}"
    assert (await admin.get("/admin/jobs?q=done-7")).headers["location"] == f"/admin/jobs/{seeded.done + 6}"


async def test_overview_and_destination_pages_show_why_delivery_has_stopped(
    admin: httpx.AsyncClient, seeded: Seeded
) -> None:
    assert seeded
    for path in ("/admin/", "/admin/destinations", "/admin/destinations/billing"):
        page = (await admin.get(path)).text
        assert re.search(r"Requests are failing.*; backing off, next try in \d+ s", page)
        assert "503 Service Unavailable" in page
    assert "Paused (their maintenance" in (await admin.get("/admin/destinations/shipping")).text


async def test_newest_attempts_are_listed_by_destination_and_entity(viewer: httpx.AsyncClient, seeded: Seeded) -> None:
    async def ended(query: str) -> list[str]:
        return re.findall(r'id="attempt-(\d+-\d+)"', (await viewer.get(f"/admin/attempts?{query}")).text)

    head = seeded.heads[0]
    assert await ended("destination=billing&entity=order-1") == [f"{head}-{claim}" for claim in (3, 2, 1)]
    delivered = await ended("destination=search")
    assert (len(delivered), delivered[0]) == (93, f"{seeded.done}-1")
    assert await ended("entity=nobody") == []


async def test_waiting_jobs_are_retried_after_a_preview(
    admin: httpx.AsyncClient, seeded: Seeded, connection: Connection
) -> None:
    await connection.execute("UPDATE outbox.replica SET state = '{}'")
    assert "/admin/destinations/billing/send" in (await admin.get("/admin/destinations/billing")).text
    assert f"/admin/jobs/retry?id={seeded.backoff}" in (await admin.get(f"/admin/jobs/{seeded.backoff}")).text
    waits = "SELECT run_at > now() FROM outbox.job WHERE id = %s"
    page = await admin.get("/admin/jobs/retry?destination=billing")
    assert "1 job would be retried (billing 1)" in page.text
    assert await one(connection, waits, seeded.backoff) == (True,)
    done = await admin.post("/admin/jobs/retry", data={"form_token": form_token(page), "destination": "billing"})
    assert "1 job was retried (billing 1)" in done.text
    assert await one(connection, waits, seeded.backoff) == (False,)


async def test_matching_jobs_are_canceled_and_erased_after_a_preview(
    admin: httpx.AsyncClient, seeded: Seeded, connection: Connection
) -> None:
    state = "SELECT status, octet_length(body) FROM outbox.job WHERE id = %s"
    page = await admin.get("/admin/jobs/cancel?all=1&key=waits-1")
    assert "1 job would be cancelled" in page.text
    assert await one(connection, state, seeded.waits) == ("pending", None)
    data = {"form_token": form_token(page), "ids": str(seeded.waits)}
    assert "1 job was cancelled" in (await admin.post("/admin/jobs/cancel", data=data)).text
    assert (await admin.post("/admin/jobs/erase", data=data)).status_code == 400
    assert "1 job was erased" in (await admin.post("/admin/jobs/erase", data={**data, "why": "request 17"})).text
    assert ">Erased.<" in (await admin.get(f"/admin/jobs/{data['ids']}")).text
    assert await one(connection, state, seeded.waits) == ("discarded", 0)


async def test_unrouted_jobs_are_routed_after_a_preview(
    admin: httpx.AsyncClient, seeded: Seeded, connection: Connection
) -> None:
    destination = "SELECT destination FROM outbox.job WHERE id = %s"
    await connection.execute("UPDATE outbox.destination SET topics = '{*}' WHERE name = 'billing'")
    page = await admin.get("/admin/route")
    assert "would be routed" in page.text
    assert await one(connection, destination, seeded.unrouted) == (None,)
    await admin.post("/admin/route", data={"form_token": form_token(page), "why": "subscribed"})
    assert await one(connection, destination, seeded.unrouted) == ("billing",)
    last = "SELECT actor, verb, detail ->> 'why' FROM outbox.operation WHERE job_id = %s"
    assert await one(connection, last, seeded.unrouted) == ("Ada (admin token)", "route", "subscribed")


@pytest.mark.parametrize(
    ("path", "status", "says"),
    [
        ("/admin/jobs/999999", 404, "there is no job 999999"),
        ("/admin/destinations/nowhere", 404, "there is no destination nowhere"),
        ("/admin/nothing", 404, "Not Found"),
        ("/admin/dead?since=soon", 400, "neither a time such as"),
        ("/admin/jobs/retry", 400, "no job is selected"),
        ("/admin/dead/redrive", 400, "no job is selected"),
        ("/admin/jobs?q=nothing", 409, "no job has the id or idempotency key"),
        ("/admin/jobs?cursor=abc", 400, "cursor: invalid pagination cursor"),
        ("/admin/dead?destinaton=billing", 400, "unknown parameter: destinaton; did you mean destination?"),
        ("/admin/dead/redrive?all=1&destinaton=billing", 400, "unknown parameter: destinaton"),
        ("/admin/dead/discard?all=1&destinaton=billing", 400, "unknown parameter: destinaton"),
    ],
)
async def test_error_page_has_the_status_code_and_an_explanation(
    admin: httpx.AsyncClient, path: str, status: int, says: str
) -> None:
    response = await admin.get(path)
    assert response.status_code == status
    assert says in response.text
    assert '<p role="alert">' in response.text


@pytest.mark.long
async def test_frozen_database_returns_503_without_a_crash(
    database: str, connection: Connection, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with site(database) as found, found.api_client(TOKENS["viewer"]) as program:
        assert (await program.get("/admin/api/v1/operations")).status_code == 200
        monkeypatch.setattr(found.connections, "_transaction_timeout_s", 1.0)
        cursor = await connection.execute(
            "SELECT pid FROM pg_stat_activity WHERE application_name = 'relay web' AND datname = current_database()"
        )
        servers = [row[0] for row in await cursor.fetchall()]
        try:
            for pid in servers:
                os.kill(pid, signal.SIGSTOP)
            response = await program.get("/admin/api/v1/operations", timeout=40)
        finally:
            for pid in servers:
                os.kill(pid, signal.SIGCONT)
    assert response.status_code == 503
    assert response.json()["error"].startswith("the database cannot be used: ")
    assert "page_crashed" not in caplog.text


async def test_session_terminated_during_a_request_returns_503_without_a_crash(
    database: str, connection: Connection, caplog: pytest.LogCaptureFixture
) -> None:
    async with site(database) as found, found.api_client(TOKENS["viewer"]) as program, connection.transaction():
        await connection.execute("LOCK TABLE outbox.operation")
        request = asyncio.create_task(program.get("/admin/api/v1/operations"))
        await until(
            connection,
            "SELECT count(pg_terminate_backend(pid)) FROM pg_locks"
            " WHERE relation = 'outbox.operation'::regclass AND NOT granted",
        )
        response = await request
    assert response.status_code == 503
    assert response.json()["error"].startswith("the database cannot be used: terminating connection")
    assert "page_crashed" not in caplog.text


async def test_overview_shows_problems_for_an_outbox_without_replicas_or_destinations(admin: httpx.AsyncClient) -> None:
    page = (await admin.get("/admin/")).text
    assert re.findall(r'data-finding="(\w+)"', page) == ["no_replica", *["destination_unregistered"] * 2]
    assert "No destination is registered" in page


async def test_overview_collapses_only_the_problems_about_failing_destinations(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await connection.execute(
        """INSERT INTO outbox.destination (name, failing_since)
           SELECT 'shop' || n, now() - interval '1 h' FROM generate_series(1, 4) AS n;
           INSERT INTO outbox.job (destination, topic, payload) SELECT name, 'a', '{}' FROM outbox.destination"""
    )
    shown, _, folded = (await admin.get("/admin/")).text.partition("<summary>2 more")
    assert re.findall(r'data-finding="(\w+)"', shown)[3:] == ["destination_unregistered"] * 2
    assert re.findall(r'data-finding="(\w+)"', folded) == ["destination_failing"] * 2


@pytest.mark.parametrize(("period", "bars"), [("1h", 60), ("24h", 24), ("7d", 168)])
async def test_destination_page_shows_charts_and_configuration(
    admin: httpx.AsyncClient, connection: Connection, period: str, bars: int
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    await record_traffic(connection)
    # The next minute or hour may begin before the page is read.
    await connection.execute(
        "INSERT INTO outbox.traffic (step, at, destination, delivered)"
        " SELECT step, max(at) + ('1 ' || step)::interval, 'billing', 60 FROM outbox.traffic GROUP BY step"
    )
    page = (await admin.get(f"/admin/destinations/billing?period={period}")).text
    assert len(re.findall(r'<rect class="delivered"', page)) == bars
    assert f'<a href="?period={period}#history" aria-current="page">' in page
    assert "<code>http://127.0.0.1:9/</code>" in page
    assert "<dt>Max attempts</dt><dd>3</dd>" in page


async def test_count_of_one_uses_singular_wording(admin: httpx.AsyncClient, connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, body, content_type, status, claims, finished_at)"
        " VALUES ('billing', 'a', 'order-1', 'x', 'text/plain', 'dead', 1, now()),"
        "        ('billing', 'a', 'order-1', 'x', 'text/plain', 'blocked', 0, NULL)"
    )
    wrong = re.compile(
        r"\b1 (issues|(dead )?letters|jobs|entities|claims|bytes)\b|\b1 (issue|job|entity) (are|need|wait)\b"
    )
    for path in ("/", "/destinations/billing", "/dead", "/jobs/1", "/dead/redrive?id=1", "/dead/discard?id=1"):
        page = re.sub(r"<[^>]*>", "", (await admin.get(f"/admin{path}")).text)
        assert (path, wrong.search(page)) == (path, None)
    overview = (await admin.get("/admin/")).text
    assert "1 dead letter, blocking 1 entity" in overview


async def test_ping_page_previews_the_request_and_explains_a_failure(
    admin: httpx.AsyncClient, dashboard: ServedDashboard, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{a}')")
    async with Receiver(status(404)) as receiver:
        dashboard.destinations["billing"] = Destination("billing", receiver.url())
        shown = await admin.get("/admin/destinations/billing/ping")
        assert f"POST {receiver.url()}" in shown.text
        assert receiver.arrivals == []
        data = {FORM_TOKEN: form_token(shown)}
        page = (await admin.post("/admin/destinations/billing/ping", data=data)).text
    assert [each.headers["Relay-Topic"] for each in receiver.arrivals] == ["relay.ping"]
    assert "Not delivered: 404 Not Found" in page
    assert "the path was not found" in page


@pytest.mark.usefixtures("_replica_heartbeats")
async def test_overview_warns_when_replicas_have_different_destination_urls(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    assert "different URLs" not in (await admin.get("/admin/")).text
    await add_mismatched_replicas(connection, "billing")
    assert "Replicas have had different URLs" in (await admin.get("/admin/")).text


async def test_job_list_suggests_relay_timer_list_only_if_timers_exist(admin, connection) -> None:
    assert "relay timer list" not in (await admin.get("/admin/jobs?entity=ada")).text
    await connection.execute("SELECT outbox.schedule('t', 'a', '2222-02-02', '{}', entity_key => 'ada')")
    assert "relay timer list --entity ada" in (await admin.get("/admin/jobs?entity=ada")).text
