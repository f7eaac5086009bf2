"""The dashboard turns the remedy (suggested fix) of a finding into a button or link."""

import httpx
import pytest

from relay.model.finding import make_finding
from relay.text.commands import shell_quote
from relay.text.messages import InlineCode
from relay.web.admin.remedies import Action, advice_parts, remedy_actions
from tests.integration.web.pages import buttons, remedies
from tests.support.queries import Connection, one
from tests.support.web.seed import Seeded


@pytest.mark.usefixtures("seeded")
async def test_each_remedy_button_opens_a_preview_that_changes_nothing(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    found = buttons(await remedies(admin))
    assert [each.removeprefix("/admin") for each in found] == [
        "/destinations/billing/ping",
        "/destinations/billing/send",
        "/destinations/shipping/resume",
        "/dead/redrive?destination=billing",
        "/dead/discard?destination=billing",
        "/dead/redrive?destination=search",
        "/dead/discard?destination=search",
        "/route",
        "/jobs/cancel?all=1&status=unrouted",
    ]
    for each in found:
        assert (each, (await admin.get(each)).status_code) == (each, 200)
    assert await one(connection, "SELECT count(*) FROM outbox.operation") == (0,)


async def test_viewer_sees_cli_commands_instead_of_remedy_buttons(viewer: httpx.AsyncClient, seeded: Seeded) -> None:
    assert seeded
    text = await remedies(viewer)
    assert buttons(text) == []
    assert "run <code>relay dead redrive --destination billing</code>, or" in text


def test_viewer_gets_only_the_read_only_remedy_link() -> None:
    link = Action("View job 7", "/jobs/7#response", is_write=False)
    assert remedy_actions("`relay job show 7`, or `relay route`", may_change=False) == [link]


def test_destination_name_is_url_encoded_in_a_remedy_link() -> None:
    [action] = remedy_actions(f"`relay job cancel --destination {shell_quote('a b&all=1')}`", may_change=True)
    assert action == Action("Cancel jobs", "/jobs/cancel?destination=a+b%26all%3D1")


@pytest.mark.parametrize(
    "code",
    [
        "relay sync",
        "rate_per_s: 2",
        "relay ping unconfigured",
        "relay job cancel --destination billing --entity a",
        "relay job cancel --destination billing --database other",
        f"relay job cancel --destination {shell_quote('a`b')}",
        "relay resume 'a",
    ],
)
def test_remedy_without_an_equivalent_page_is_shown_as_inline_code(code: str) -> None:
    found = make_finding("jobs_failing", "billing", "jobs fail", f"run `{code}`", advice="press the button")
    assert remedy_actions(found.remedy, may_change=True) == []
    assert advice_parts(found, []) == ("run ", InlineCode(code))
