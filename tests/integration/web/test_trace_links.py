"""Links from the dashboard's job and destination pages to an external trace viewer."""

import html
import re

import pytest

from tests.support.queries import value
from tests.support.web.dashboard import TOKENS, log_in, site
from tests.support.web.seed import TRACE_ID

pytestmark = pytest.mark.usefixtures("seeded")

URL = 'https://viewer.example/explore?a=1&query={"id":"{trace_id}"}'
ATTEMPT = "ab" * 16
TRACED_JOB = "SELECT id FROM outbox.job WHERE idempotency_key = 'dead-1'"
LAST_ERROR = "UPDATE outbox.replica SET state = jsonb_set(state, '{billing,error,trace_id}', to_jsonb(%s::text))"


async def page(database: str, path: str, url: str | None = URL) -> str:
    async with site(database, trace_url=url) as dashboard, dashboard.browser() as browser:
        await log_in(browser, TOKENS["viewer"])
        return (await browser.get(f"/admin{path}")).raise_for_status().text


def links(text: str) -> set[str]:
    return {html.unescape(each) for each in re.findall(r'href="(https://viewer[^"]*)"', text)}


async def test_job_page_links_to_the_producer_and_attempt_traces(database, connection):
    await connection.execute("UPDATE outbox.attempt SET trace_id = %s", [ATTEMPT])
    text = await page(database, f"/jobs/{await value(connection, TRACED_JOB)}")
    assert links(text) == {URL.replace("{trace_id}", each) for each in (TRACE_ID, ATTEMPT)}


async def test_trace_id_is_plain_text_without_a_trace_url(database, connection):
    text = await page(database, f"/jobs/{await value(connection, TRACED_JOB)}", None)
    assert re.findall(rf"<code>{TRACE_ID}</code>(?!</a>)", text)


@pytest.mark.parametrize("trace_id", [ATTEMPT, "0" * 32, f"{ATTEMPT}/../other"])
async def test_last_error_links_to_a_trace_only_if_the_trace_id_is_valid(database, connection, trace_id):
    await connection.execute("DELETE FROM outbox.attempt")
    await connection.execute(LAST_ERROR, [trace_id])
    text = await page(database, "/destinations/billing")
    assert trace_id in text
    assert links(text) == ({URL.replace("{trace_id}", ATTEMPT)} if trace_id == ATTEMPT else set())


async def test_delivered_job_page_shows_the_span_attribute_to_search_for(database, connection):
    job = await value(connection, "SELECT min(id) FROM outbox.job WHERE status = 'done'")
    assert f"<code>messaging.message.id={job}</code>" in await page(database, f"/jobs/{job}")
