"""`relay check` reports settings that a replica accepts, but that keep jobs from being sent as written."""

import json

import pytest

from tests.integration.cli.running import configure
from tests.support.databases import run

AMOUNT = {"path": "$.amount", "gt": 100}
OF_RELAY = {"path": "$.type", "prefix": "relay."}
DELETE = {"method": "DELETE", "path": "/{entity_id}"}


async def warnings(relay, configured, about, dsn=None, *, fails=False, more="", **settings):
    ops = {"url": "http://127.0.0.1:9/", "signed": False, **settings}
    configure(configured, more=f"  ops: {json.dumps(ops)}\n{more}")
    result = await relay("check", "--json", **({"RELAY_DATABASE_DSN": dsn} if dsn else {}))
    assert result.code == fails, result.out
    return [each["sentence"] for each in result.lines if each["sentence"].startswith(f"destinations.ops.{about}")]


@pytest.mark.parametrize(
    ("topics", "written", "warns"),
    [
        (["order.*", "relay.*"], AMOUNT, True),
        (["relay.job.dead"], {"all": [OF_RELAY, {"not": {"path": "$.type", "eq": "relay.job.dead"}}]}, True),
        (["order.*", "relay.*"], {"any": [AMOUNT, OF_RELAY]}, False),
        (["relay.*"], {"not": {"path": "$.destination", "eq": "search"}}, False),
        (["*"], AMOUNT, False),
    ],
)
async def test_check_fails_for_a_filter_that_discards_every_relay_event(relay, configured, topics, written, warns):
    found = await warnings(relay, configured, "filter", fails=warns, topics=topics, filter=written)
    assert ["discards every relay event" in each for each in found] == [True] * warns


@pytest.mark.parametrize(("shape", "warns"), [("row", True), ("change", False)])
async def test_check_fails_if_a_body_template_reads_the_empty_payload_of_a_deleted_row(
    relay, configured, several, shape, warns
):
    dsn = several("shop")["shop"]
    await run(dsn, f"CREATE TABLE pages (id int PRIMARY KEY); SELECT outbox.capture('pages', shape => '{shape}')")
    requests = {"*": {"body": {"MessageBody": "{payload_text}"}}}
    found = await warnings(relay, configured, "requests", dsn, fails=warns, topics=["pages.*"], requests=requests)
    assert ["pages.deleted has an empty payload" in each for each in found] == [True] * warns


@pytest.mark.parametrize(("text", "warns"), [("{{ $.id }}", True), ("a {{topic}}", True), ("{{{topic}}} {{a}}", False)])
async def test_check_warns_about_a_template_field_in_double_braces(relay, configured, text, warns):
    found = await warnings(relay, configured, "requests", requests={"*": {"body": {"text": text}}})
    assert ["write single braces" in each for each in found] == [True] * warns


@pytest.mark.parametrize(("text", "warns"), [({"summary": None}, True), ("{summary}", False)])
async def test_check_warns_about_an_unquoted_summary_field_but_accepts_it(relay, configured, text, warns):
    found = await warnings(relay, configured, "requests", requests={"*": {"body": {"text": text}}})
    assert ["with the quotes" in each for each in found] == [True] * warns


async def test_check_fails_if_a_when_condition_does_not_match_the_captured_columns(relay, configured, several):
    dsn = several("shop")["shop"]
    await run(dsn, "CREATE TABLE pages (id int PRIMARY KEY, a bool, b text, c jsonb); SELECT outbox.capture('pages')")
    when = {"all": [{"path": f"$.row.{name}", "eq": "1"} for name in ("id", "a", "b", "c", "d")]}
    requests = {"pages.*": {"when": when, "otherwise": DELETE}, "pages.deleted": DELETE}
    number, boolean, missing = await warnings(
        relay, configured, "requests", dsn, fails=True, topics=["pages.*"], requests=requests
    )
    assert "is a number" in number
    assert "is a boolean" in boolean
    assert "reads $.row.d" in missing


async def test_check_fails_for_a_delete_request_that_identifies_no_resource(relay, configured):
    entries = {
        "bare": {},
        "empty": {"send_body": False, "query": {"v": 1}},
        "path": {"path": "/cache"},
        "url": {"path": ""},
        "query": {"query": {"id": "{entity_id}"}},
        "body": {"body": ["{entity_id}"]},
    }
    requests = {topic: {"method": "DELETE", **entry} for topic, entry in entries.items()}
    found = await warnings(relay, configured, "requests", fails=True, requests=requests)
    assert sorted(each.split()[0].rpartition(".")[2] for each in found) == ["bare", "empty"]


PAGES = "CREATE TABLE pages (id int PRIMARY KEY, title text)"
TITLE = {"topics": ["pages.*"], "requests": {"pages.*": {"body": ["{$.row.title}"]}}}


@pytest.mark.parametrize(
    ("applied", "declared", "ending"),
    [
        (None, "[id]", """add the column to the capture's `columns` ("id")"""),
        ("{id,title}", "[id]", """add "title" to the capture's `columns`"""),
        ("{id}", "[id]", """add "title" to the capture's `columns`"""),
        ("{id}", "[id, title]", "until `relay sync` applies it)"),
    ],
)
async def test_check_fails_if_the_declared_or_the_applied_capture_omits_a_required_column(
    relay, configured, several, applied, declared, ending
):
    dsn = several("shop")["shop"]
    await run(dsn, PAGES + (f"; SELECT outbox.capture('pages', columns => '{applied}')" if applied else ""))
    more = f"captures: {{pages: {{table: pages, columns: {declared}}}}}\n"
    [fault] = await warnings(relay, configured, "requests", dsn, fails=True, more=more, **TITLE)
    assert fault.endswith(ending)


@pytest.mark.parametrize(("topic", "level"), [("page.*", "fault"), ("pages.created", "warning")])
async def test_check_fails_if_no_destination_subscribes_to_a_captured_table(relay, configured, several, topic, level):
    dsn = several("shop")["shop"]
    await run(dsn, f"{PAGES}; SELECT outbox.capture('pages')")
    configure(configured, '["*"]', f"[{topic}]")
    result = await relay("check", "--json", RELAY_DATABASE_DSN=dsn)
    assert [each["level"] for each in result.lines if "no destination subscribes" in each["sentence"]] == [level]
