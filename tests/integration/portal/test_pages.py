"""The content and actions of the portal's pages. tests/release/browser has end-to-end tests with a running relay."""

import html
import json
import re

from aiohttp import web

from relay.operator.endpoints import changes, history, viewing
from relay.operator.endpoints.secret_rotation import show_secret
from tests.support.endpoints.rows import BLOCKING, DEAD, DONE, URL, create_endpoint, job, record_failure, with_policy
from tests.support.queries import rows
from tests.support.web.portal import event, site, text

MARKUP = "<img src=x>"
JARGON = re.compile(
    r"\b(lanes?|leases?|replicas?|jobs?|traces?|relay(?!-)|operator|tenants?|destinations?|dead)\b", re.I
)
FIRST_ID = 7_654_321_000


async def test_submitting_the_add_form_twice_creates_one_endpoint(acme, customer, connection):
    page = await customer.get("/endpoints/new")
    form = dict(re.findall(r'type="hidden" name="(\w+)" value="(\w+)"', page.text))
    form |= {"url": URL, "topics": ["order.paid", "invoice.sent"], "filter": '{"path": "$.a", "eq": 1}'}
    form |= {"headers": "Authorization: Bearer a:b\r\n", "on_dead": "block"}
    for _ in range(2):
        response = await customer.post("/endpoints/new", form)
    [endpoint] = await viewing.list_endpoints(acme, with_url=True)
    assert (endpoint.url, endpoint.topics, endpoint.on_dead) == (URL, ["order.paid", "invoice.sent"], "block")
    assert (endpoint.filter, endpoint.header_names) == ({"path": "$.a", "eq": 1}, ["Authorization"])
    assert (await show_secret(acme, endpoint.name)).secret in await customer.read(response.headers["location"])
    assert await rows(connection, "SELECT actor FROM outbox.operation WHERE verb = 'endpoint add'") == [
        ("Ada (portal)",)
    ]


async def test_form_highlights_an_invalid_field_and_keeps_the_input(customer):
    for name, value in {
        "url": "ftp://a.example",
        "filter": "{",
        "headers": "no colon",
        "description": "x" * 1025,
    }.items():
        response = await customer.post("/endpoints/new", {"url": URL, "topics": "*", name: value})
        assert response.status_code == 400
        assert f'aria-describedby="{name}-hint" aria-invalid="true"' in response.text
        assert value in response.text
    assert "choose at least one" in text(await customer.post("/endpoints/new", {"url": URL}))


async def test_saving_settings_keeps_topic_patterns_and_headers_set_by_the_application(acme, customer):
    name = await create_endpoint(
        acme, topics=["order.*"], headers={"X-Key": "k3y-value"}, filter='{"path": "$.a", "eq": 1}'
    )
    page = await customer.get(f"/endpoints/{name}/settings")
    assert "k3y-value" not in page.text
    form = {"url": URL, "topics": re.findall(r'name="topics" value="([^"]+)" checked', page.text)}
    await customer.post(f"/endpoints/{name}/settings", form)
    endpoint = await viewing.show(acme, name, with_url=True)
    assert (endpoint.topics, endpoint.header_names, endpoint.filter) == (["order.*"], ["X-Key"], None)
    await customer.post(f"/endpoints/{name}/settings", form | {"remove_headers": "on"})
    assert (await viewing.show(acme, name, with_url=True)).header_names == []


async def test_verification_snippet_accepts_both_the_previous_and_the_new_secret(acme, customer, receiver):
    name = (await changes.add(acme, changes.EndpointFields(receiver.url()), secret="an-imported-secret")).endpoint.name
    await customer.post(f"/endpoints/{name}/secret")
    await customer.post(f"/endpoints/{name}/test")
    page = html.unescape((await customer.get(f"/endpoints/{name}/secret")).text)
    snippet = {}
    exec(re.search(r'id="snippet-1">(.*?)</pre>', page, re.DOTALL)[1], snippet)  # noqa: S102
    [arrival] = receiver.arrivals
    headers = {header.lower(): value for header, value in arrival.headers.items()}
    for secret in ("an-imported-secret", re.search(r'id="secret">(.*?)<', page)[1]):
        assert snippet["verified"](secret, headers, arrival.body)
        assert not snippet["verified"](secret, headers, arrival.body + b" ")


async def test_test_event_over_the_quota_returns_429_with_the_wait_time(acme, receiver):
    name = await create_endpoint(acme, receiver.url())
    async with site(with_policy(acme, tests_per_hour=1)) as portal:
        customer = await portal.enter()
        responses = [await customer.submit(f"/endpoints/{name}/test") for _ in range(2)]
    assert ([each.status_code for each in responses], len(receiver.arrivals)) == ([200, 429], 1)
    assert "Try again in" in text(responses[1])


async def test_untrusted_text_is_html_escaped_on_every_page(acme, portal, connection, receiver):
    async def respond(_):
        return web.Response(status=500, text=MARKUP, content_type="text/html")

    receiver.responder = respond
    name = await create_endpoint(acme, receiver.url(), description=MARKUP, on_dead="block")
    job_id = await job(connection, "acme", BLOCKING, entity_key=MARKUP)
    await job(connection, "acme", entity_key=MARKUP)
    await record_failure(connection, job_id)
    await connection.execute("UPDATE outbox.job SET payload = %s, idempotency_key = '<img'", (json.dumps(MARKUP),))
    await connection.execute("UPDATE outbox.attempt SET response = %s", (MARKUP.encode(),))
    await connection.execute("UPDATE outbox.topic SET description = %s", (MARKUP,))
    customer = await portal.enter(label=MARKUP)
    paths = [page.path for page in portal.portal.pages if page.method == "GET"]
    paths = [each.replace("/events/{event}", event(job_id)).format(endpoint=name) for each in paths]
    pages = [await customer.get(f"{path}?entity={MARKUP}&done={MARKUP}") for path in paths]
    pages = [page for page in pages if page.headers["content-type"] != "application/json"]  # the OpenAPI download
    pages.append(await customer.submit(f"/endpoints/{name}/test"))
    assert {(page.status_code, "<img" in page.text) for page in pages} == {(200, False)}
    assert f"{MARKUP} Request" in text(pages[-1])
    assert f'Payload "{MARKUP}"' in await customer.read(event(job_id))


async def test_bidirectional_control_characters_are_escaped_except_in_form_fields(acme, portal, connection):
    turned = "a\u202eb"
    name = await create_endpoint(acme, URL, on_dead="block")
    job_id = await job(connection, "acme", BLOCKING, entity_key=turned)
    await record_failure(connection, job_id)
    await connection.execute("UPDATE outbox.endpoint SET description = %s", (turned,))
    await connection.execute("UPDATE outbox.job SET payload = %s", (json.dumps(turned),))
    await connection.execute("UPDATE outbox.attempt SET response = %s", (turned.encode(),))
    customer = await portal.enter()
    paths = [page.path for page in portal.portal.pages if page.method == "GET"]
    paths = [each.replace("/events/{event}", event(job_id)).format(endpoint=name) for each in paths]
    pages = "".join([(await customer.get(path)).text for path in paths])
    assert re.findall(r"(\S*)a\u202eb", pages) == ['value="']
    assert r"a\u202eb" in await customer.read(event(job_id))


async def test_pages_reveal_no_internal_terms_job_ids_or_infrastructure_details(acme, portal, customer, connection):
    await connection.execute("SELECT setval('outbox.job_id_seq', %s)", (FIRST_ID,))
    name = await create_endpoint(acme, on_dead="block")
    states = [BLOCKING, {"status": "'blocked'"}, {}, DEAD, DONE, *[DONE] * 25]
    ids = [await job(connection, "acme", state, entity_key="order-1") for state in states]
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s, trace_id)"
        " SELECT j.id, c.n, 1, 'pod-0badcafe', c.class, 'the lease of replica 10.1.2.3', 1, repeat('ab', 16)"
        "   FROM outbox.job j, unnest('{connect,tls,internal,lease_expired}'::text[]) WITH ORDINALITY c (class, n);"
        # Use a fixed key, because part of a random UUID could spell "dead".
        "UPDATE outbox.job SET idempotency_key = 'key';"
        "UPDATE outbox.endpoint SET failing_since = now(), failing_why = 'the lease of replica 10.1.2.3'"
    )
    paths = [page.path.format(endpoint=name, event="") for page in portal.portal.pages if page.method == "GET"]
    paths = [each for each in paths if not each.startswith("/events/")] + [event(each) for each in ids[:5]]
    pages = [await customer.get(path) for path in paths]
    pages += [await customer.post(f"{event(ids[2])}/resend"), await customer.post(f"{event(ids[4])}/skip")]
    await connection.execute("UPDATE outbox.endpoint SET state = 'disabled', state_by = 'operator', state_why = 'jobs'")
    pages += [await customer.post(f"/endpoints/{name}/{verb}") for verb in ("enable", "test")]
    pages += [await customer.get(f"/endpoints/{name}")]
    assert [page.status_code for page in pages] == [200] * len(paths) + [409] * 4 + [200]
    for page in pages:
        assert JARGON.findall(text(page)) == [], page.url
        assert [each for each in (str(FIRST_ID)[:8], "0badcafe", "10.1.2.3", "ab" * 16) if each in page.text] == []


async def test_endpoint_page_shows_the_topic_of_events_that_are_retrying(acme, customer, connection):
    name = await create_endpoint(acme)
    await job(connection, "acme", {"attempts": "1", "claims": "1"}, topic="order.shipped")
    assert "Some events with the topic order.shipped are retrying" in await customer.read(f"/endpoints/{name}")


async def test_endpoint_page_explains_why_deliveries_are_waiting_and_when_they_resume(acme, customer, connection):
    name = await create_endpoint(acme)
    await job(connection, "acme", {"run_at": "now() + interval '90 min'"})
    messages = {
        "state = 'active'": "Next request in 1 h.",
        "learned_at_once = 2, learned_per_s = 19.6, learned_at = now()": (
            "at most 2 requests at a time and 20 per second"
        ),
        "failing_since = now() - interval '150 min', failing_why = '503 Service Unavailable', probing = true,"
        " probe_at = now() + interval '210 min'": "Started failing 2 h ago (503 Service Unavailable)."
        " Next retry in 3 h.",
        "sifts_until = now() + interval '1 min'": "New events may be sent sooner.",
        "state = 'paused'": "Events are queued until it is resumed.",
        "state = 'disabled', state_by = 'relay', state_why = 'it has answered 410 Gone'": "because it returned 410",
        "collects_until = now()": "new events are not kept.",
        "state = 'active', fault = NULL": "Events from that period were not kept.",
        "fault = 'url: has no host'": "Fix this setting to resume deliveries: url: has no host.",
    }
    for change, message in messages.items():
        await connection.execute(f"UPDATE outbox.endpoint SET {change}")  # noqa: S608
        assert message in await customer.read(f"/endpoints/{name}")


async def test_endpoint_page_shows_blocked_entities_and_the_events_that_block_them(acme, customer, connection):
    name = await create_endpoint(acme, on_dead="block")
    dead = await job(connection, "acme", BLOCKING, entity_key="order-1")
    retry = {"attempts": "1", "claims": "1", "run_at": "now() + interval '150 min'"}
    await job(connection, "acme", retry, entity_key="order-2", topic="invoice.sent")
    later = [await job(connection, "acme", {"status": "'blocked'"}, entity_key=f"order-{n}") for n in (1, 1, 2)]
    await job(connection, "acme", retry)
    page = await customer.read(f"/endpoints/{name}")
    assert "Next retry order-1 order.paid 2 Resend required order-2 invoice.sent 1 in 2 h Recent events" in page
    assert f'{event(dead)}">an earlier event for order-1' in (await customer.get(event(later[1]))).text
    assert "an earlier event for order-2. Next request in 2 h." in await customer.read(event(later[2]))


async def test_event_list_paginates_and_filters_by_topic_entity_key_time_and_status(acme, customer, connection):
    await create_endpoint(acme)
    old = {**DEAD, "created_at": "'2020-01-01 12:00Z'", "idempotency_key": "'key-1'"}
    wanted = await job(connection, "acme", old, entity_key="order-1", topic="invoice.sent")
    await connection.execute(
        "INSERT INTO outbox.job (tenant, topic, payload) SELECT 'acme', 'order.paid', '{}' FROM generate_series(1, 25)"
    )

    async def found(path):
        page = (await customer.get(path)).text
        older = re.search(r'href="([^"]*)">Older', page)
        return re.findall(r'/events/[\w-]+(?=")', page), older and html.unescape(older[1])

    for query in ("topic=invoice.sent", "entity=order-1", "key=key-1", "until=2020-01-01", "status=failed"):
        assert await found(f"/events?{query}") == ([event(wanted)], None), query
    newest, older = await found("/events")
    assert (len(newest), await found(older)) == (25, ([event(wanted)], None))
    assert await found("/events?since=2020-01-01T12:01") == (newest, None)


async def test_until_filter_includes_the_whole_last_minute_or_second(acme, customer, connection):
    await create_endpoint(acme)
    wanted = await job(connection, "acme", {"created_at": "'2020-01-01 19:15:30.5Z'"})
    later = await job(connection, "acme", {"created_at": "'2020-01-01 19:16Z'"})
    for until, found in {"19:15": True, "19:15:30": True, "19:15:29": False, "19:15:00": False}.items():
        page = (await customer.get(f"/events?since=2020-01-01T19:15&until=2020-01-01T{until}")).text
        assert (event(wanted) in page, event(later) in page) == (found, False), until


async def test_until_filter_finds_an_old_event_on_the_first_page_despite_many_newer_events(acme, customer, connection):
    await create_endpoint(acme)
    wanted = await job(connection, "acme", {"created_at": "'2020-01-01 12:00Z'"})
    await connection.execute(
        "INSERT INTO outbox.job (tenant, topic, payload) SELECT 'acme', 'order.paid', '{}' FROM generate_series(1, %s)",
        (history.BATCH_SIZE,),
    )
    assert event(wanted) in (await customer.get("/events?until=2020-01-02")).text


async def test_entity_filter_finds_failed_and_waiting_events_despite_newer_events(
    acme, customer, connection, monkeypatch
):
    monkeypatch.setattr(history, "BATCH_SIZE", 2)
    await create_endpoint(acme)
    wanted = [await job(connection, "acme", state, entity_key="order-42") for state in (DEAD, {})]
    other = await job(connection, "acme", DEAD, entity_key="order-43")
    for _ in range(2):
        await job(connection, "acme")
    page = (await customer.get("/events?entity=order-42")).text
    assert [event(each) in page for each in (*wanted, other)] == [True, True, False]


async def test_bulk_resend_stopped_by_the_quota_offers_a_form_to_continue(acme, connection):
    name = await create_endpoint(acme)
    ids = [await job(connection, "acme", DEAD) for _ in range(3)]
    async with site(with_policy(acme, resends_per_hour=2)) as portal:
        customer = await portal.enter()
        first = await customer.post(f"/endpoints/{name}/resend", {"since": "1h"})
        assert "2 events will be sent again. This endpoint still has 1 failed event, so continue" in text(first)
        assert await rows(connection, "SELECT id FROM outbox.job WHERE status = 'dead'") == [(ids[2],)]
        await connection.execute("DELETE FROM outbox.tenant_allowance")
        after = re.search(r'name="after" value="([^"]+)"', first.text)[1]
        second = await customer.post(f"/endpoints/{name}/resend", {"since": "1h", "after": after})
    assert "1 event will be sent again. Resend" in text(second)


async def test_secret_page_links_to_the_standard_webhooks_libraries(acme, customer):
    page = await customer.get(f"/endpoints/{await create_endpoint(acme)}/secret")
    assert 'href="https://github.com/standard-webhooks/standard-webhooks/tree/main/libraries"' in page.text


async def test_search_form_keeps_filter_values_that_are_not_in_its_dropdowns(customer):
    deleted = f"ep.{'0' * 20}"
    page = (await customer.get(f"/events?topic=order.*&endpoint={deleted}")).text
    assert re.findall(r"<option[^>]* selected>([^<]*)", page) == ["Deleted endpoint", "order.*"]
