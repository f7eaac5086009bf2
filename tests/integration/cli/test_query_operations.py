"""The commands that operate and observe a query capture."""

import pytest

from relay.database.statements import SQL
from tests.integration.cli.deployment import LIVE_REPLICA, Deployment, deployment
from tests.support.schema.captured import fetch_value, shop, shop_dsn
from tests.support.schema.queries import ISSUE_QUERY
from tests.support.schema.tracker import Tracker

__all__ = ["deployment", "shop", "shop_dsn"]  # fixtures

SKIP_TRIGGERS = "SET session_replication_role = replica; UPDATE issue SET title = 'new' WHERE id = 1; RESET ALL"


@pytest.fixture
def tracker(deployment: Deployment) -> Tracker:
    deployment.shop.admin.execute("TRUNCATE outbox.replica, outbox.operation")
    return Tracker(deployment.shop)


async def findings(deployment: Deployment) -> dict[str, dict]:
    found = (await deployment.run("status", "--json")).json["findings"]
    return {each["code"]: each for each in found if each["code"].startswith("capture_")}


async def test_compare_sends_a_change_that_bypassed_the_triggers(deployment: Deployment, tracker: Tracker):
    tracker.start()
    tracker.admin.execute(SKIP_TRIGGERS)
    assert (await deployment.run("capture", "compare", "issues")).code == 0
    assert "issues: comparison: 0 documents read" in (await deployment.run("capture")).err
    assert tracker.sent() == ["updated 1"]
    assert fetch_value(tracker.admin, "SELECT verb FROM outbox.operation") == "capture compare"


async def test_compare_rejects_a_name_that_is_no_query_capture(deployment: Deployment):
    assert "orders is not a query capture" in (await deployment.run("capture", "compare", "orders")).err


async def test_held_comparison_is_reported_and_needs_all(deployment: Deployment, tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.apply(tenant="repository", query=ISSUE_QUERY.replace("i.title", "i.title, i.views"))
    assert "`relay capture compare issues --all`" in (await findings(deployment))["capture_held"]["remedy"]
    for command in (["compare", "issues"], ["snapshot", "issues", "--destination", "search"]):
        assert "compare issues --all" in (await deployment.run("capture", *command)).err
    assert tracker.sent() == []
    await deployment.run("capture", "compare", "issues", "--all")
    assert (tracker.sent(), await findings(deployment)) == (["updated 1", "updated 2"], {})


async def test_change_that_waits_for_a_held_comparison_is_a_fault(deployment: Deployment, tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.apply(tenant="repository", query=ISSUE_QUERY.replace("i.title", "i.title, i.views"))
    tracker.owner.execute("TRUNCATE issue_label")
    assert tracker.sent() == []
    assert "`relay capture compare issues --all`" in (await findings(deployment))["capture_stuck"]["remedy"]
    await deployment.run("capture", "compare", "issues", "--all")
    assert await findings(deployment) == {}


async def test_snapshot_for_several_subscribers_needs_a_choice(deployment: Deployment, tracker: Tracker):
    tracker.start()
    tracker.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('cache', '{issues.*}')")
    assert "--destination, or pass --all" in (await deployment.run("capture", "snapshot", "issues")).err
    assert "typo is not registered" in (await deployment.run("capture", "snapshot", "issues", "--destination=typo")).err
    assert (await deployment.run("capture", "snapshot", "issues", "--destination", "cache")).code == 0
    tracker.drain()
    assert [(each.topic, each.destination) for each in tracker.shop.events()] == [("issues.created", "cache")] * 2


async def test_previewed_or_aborted_snapshot_sends_nothing(deployment: Deployment, tracker: Tracker):
    tracker.start()
    preview = await deployment.run("capture", "snapshot", "issues", "--dry-run")
    assert (preview.out, tracker.sent()) == ("issues: would send about 2 rows as issues.created to search\n", [])
    await deployment.run("capture", "snapshot", "issues")
    assert (await deployment.run("capture", "snapshot", "issues", "--abort", "--json")).json["aborted"]
    assert tracker.sent() == []


async def test_failing_query_has_a_finding_that_names_the_error(deployment: Deployment, tracker: Tracker):
    tracker.start()
    assert await findings(deployment) == {}
    tracker.owner.execute("ALTER TABLE issue RENAME title TO subject; UPDATE issue SET subject = 'new'")
    tracker.refresh()
    [(code, finding)] = (await findings(deployment)).items()
    assert (code, finding["subject"], "i.title" in finding["cause"]) == ("capture_stuck", "issues", True)


async def test_status_shows_the_age_of_an_unhandled_change(deployment: Deployment, tracker: Tracker):
    tracker.start()
    tracker.writer.execute("UPDATE issue SET views = 1")
    tracker.admin.execute(LIVE_REPLICA)
    assert await findings(deployment) == {}
    tracker.admin.execute("UPDATE outbox.capture_note SET noted_at = now() - interval '3 h'")
    assert "change of the capture issues is 3" in (await deployment.run("status")).out
    assert (await findings(deployment)).keys() == {"capture_stuck"}


@pytest.mark.parametrize(
    "change",
    [
        "ALTER TABLE label DISABLE TRIGGER USER",
        "CREATE TABLE new (LIKE label INCLUDING ALL); DROP TABLE label; ALTER TABLE new RENAME TO label",
    ],
    ids=["disabled", "rebuilt"],
)
async def test_source_without_working_triggers_is_reported(deployment: Deployment, tracker: Tracker, change: str):
    tracker.start()
    tracker.owner.execute(change)
    assert [(code, each["subject"]) for code, each in (await findings(deployment)).items()] == [
        ("capture_broken", "app.label")
    ]


async def test_only_a_reader_sees_the_key_of_an_unusable_document(deployment: Deployment, tracker: Tracker):
    tracker.start(query=ISSUE_QUERY.replace("i.title", "1 / (i.id - 2) AS ratio"))
    assert "such as issues:2" in (await findings(deployment))["capture_documents_unusable"]["cause"]
    owner = deployment.variables["RELAY_DATABASE_CAPTURE_DSN"]
    [listed] = (await deployment.run("capture", "--json", RELAY_DATABASE_DSN=owner)).lines
    assert [each["cause"] for each in listed["problems"]] == ["1 document of issues cannot be sent"]


async def test_erased_document_is_still_deleted_at_the_receiver(deployment: Deployment, tracker: Tracker):
    tracker.apply()
    tracker.drain()
    erased = await deployment.run("job", "erase", "--entity", "issues:1", "--discard", "--yes", "--why=asked", "--json")
    assert erased.json["changed"] == 1
    tracker.shop.events()
    tracker.writer.execute("DELETE FROM issue WHERE id = 1")
    assert tracker.sent() == ["deleted 1"]


async def test_disarmed_copy_sends_only_its_own_later_changes(deployment: Deployment, tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.apply(tenant="repository", query=ISSUE_QUERY.replace("i.title", "i.title, i.views"))
    tracker.writer.execute("UPDATE issue SET title = 'from production'")
    name = tracker.admin.info.dbname
    disarmed = await deployment.run("disarm-copy", name, "--despite-sessions", RELAY_DATABASE_DSN=tracker.shop.dsn)
    assert "app.comment" in disarmed.err
    tracker.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('search', '{issues.*}')")
    assert (tracker.sent(), await findings(deployment)) == ([], {})
    tracker.writer.execute("DELETE FROM issue WHERE id = 1; UPDATE issue SET title = 'from staging'")
    assert tracker.sent() == ["created 2"]


def test_removed_database_counts_as_unfinished_while_a_scan_or_change_waits(tracker: Tracker):
    found = []
    for step in (tracker.apply, tracker.drain, lambda: tracker.writer.execute("UPDATE issue SET views = 1")):
        step()
        found.append(fetch_value(tracker.replica, SQL["captures_unfinished"].decode()))
    assert found == [True, False, True]
