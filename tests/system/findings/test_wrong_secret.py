"""What the log and the dashboard show for a new installation whose receiver returns 401 because of a wrong secret."""

import re

from tests.support.receiver import accept, status
from tests.system.findings.scenarios import ALL_DONE


async def test_failing_destination_logs_one_event_at_first_failure_and_one_at_recovery(it):
    it.receiver.responder = status(401)
    await it.start()
    await it.insert()
    first = await it.replica.event("destination_failing")
    assert (first["destination"], first["job"], first["why"], first["level"]) == (
        "shop",
        1,
        "401 Unauthorized",
        "warning",
    )
    await it.insert(70)
    await it.until("SELECT count(*) = 71 FROM outbox.attempt")

    it.receiver.responder = accept
    await it.succeeds("job", "retry", "--destination", "shop", "--yes")
    await it.until(ALL_DONE)

    assert (await it.replica.event("destination_recovered"))["attempts"] == 71
    told = [each["event"] for each in it.replica.events if each["event"].startswith("destination_")]
    assert told == ["destination_failing", "destination_recovered"]


async def test_dashboard_and_status_still_show_the_last_error_after_a_replica_restart(it):
    it.receiver.responder = status(401)
    await it.start()
    await it.insert(23)
    await it.until("SELECT count(*) = 23 FROM outbox.attempt")
    await it.restart()
    await it.shows("destination_failing")

    findings, _, rest = (page := await it.page("/")).partition("<caption>Destinations")
    table = rest.partition("</table>")[0]
    assert "401 Unauthorized" in findings
    assert [each for each in (">Failing<", ">23<", "Stuck until requests succeed") if each not in table] == []
    assert page.index("<caption>Destinations") < page.index('class="charts"')
    details = (await it.command("status", "--details")).output
    assert re.search(r"LAST ERROR.*\nshop .* status: 401 Unauthorized", details)
    assert (await it.command("status")).code == 0
    assert (await it.command("status", "shop", "--fail-on-findings")).code == 8
