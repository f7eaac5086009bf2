"""Accessibility checks with axe-core, which is installed from npm once per working copy."""

from typing import Any

import pytest
from playwright.async_api import Page

from tests.support import external_tools, npm

#: Runs a test at desktop and phone size. The short run uses only the phone, where a page is most likely to overflow.
in_each_window = pytest.mark.parametrize(
    ("phone", "dark"),
    [
        pytest.param(False, False, id="desk and light", marks=pytest.mark.long),
        pytest.param(True, True, id="phone and dark"),
    ],
)


def load_axe() -> str:
    """Returns the axe-core script. Fails if npm cannot install it, since a skipped check proves nothing."""
    assert external_tools.find("npm"), "npm is not installed; it is needed to install axe-core"
    return (npm.modules("axe", ["axe-core@4"]) / "axe-core" / "axe.min.js").read_text()


async def find_violations(page: Page, rules: str) -> list[Any]:
    """Returns a page's violations of WCAG 2.2 A and AA and of best practices, as (rule id, HTML elements) pairs."""
    await page.wait_for_load_state()  # after a click, the stylesheets may still be loading
    await page.evaluate(rules)
    found = await page.evaluate("axe.run(document, {resultTypes: ['violations']})")
    return [(each["id"], [node["html"] for node in each["nodes"]]) for each in found["violations"]]
