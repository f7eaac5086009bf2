"""The settings `success_when` and `store_responses`."""

import pytest

from relay.config.changes import Configuration, changed_keys
from relay.config.warnings import warnings
from relay.rules.diagnosis.fingerprints import fingerprint_input

SHOP = "destinations:\n  shop:\n    url: https://shop.example/\n    signed: false\n"
PLACES = ["    success_when: %s\n", "    requests: {a: {success_when: %s}}\n"]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    ("check", "message"),
    [
        ("ok", "expected a condition"),
        ("{statuses: [200]}", "expected a condition"),
        ("{contains: ''}", "non-empty string"),
        ("{path: $.a, contains: ok}", "searches the whole body"),
        ("{contains: ok, not: {contains: bad}}", "only key"),
        ("{contains: ok, status: 200}", "contains, statuses"),
        ("{not: {contains: ok, statuses: [200]}}", "unknown key"),
        ("{contains: ok, statuses: 200}", "expected a list"),
        ("{contains: ok, statuses: [[200]]}", "200 to 499"),
        ("{contains: ok, statuses: [204]}", "no body"),
        ("{contains: ok, statuses: [404]}", "also_delivered"),
        ("{path: $.a, eq: 0.10000000000000000001}", "success_when.eq"),
    ],
)
def test_invalid_success_when_condition_is_rejected(refused, place, check, message):
    [line] = refused(SHOP + place % check)
    assert line.startswith("relay.yaml:5: destinations.shop.")
    assert message in line


def test_payload_filter_rejects_the_contains_operator(refused):
    [line] = refused(SHOP + "    filter: {contains: ok}\n")
    assert "unknown key" in line


@pytest.mark.parametrize("line", ["success_when: {contains: ok}", "store_responses: true"])
def test_reload_detects_changed_success_when_and_store_responses(loaded, line):
    old, new = (
        Configuration(each, each.resolved_destinations()) for each in map(loaded, (SHOP, f"{SHOP}    {line}\n"))
    )
    assert changed_keys(old, new) == [f"destinations.shop.{line.partition(':')[0]}"]


@pytest.mark.parametrize("place", PLACES)
def test_success_when_changes_the_config_fingerprint(loaded, place):
    [plain], [checked] = (loaded(each).resolved_destinations() for each in (SHOP, SHOP + place % "{contains: ok}"))
    assert fingerprint_input(plain) != fingerprint_input(checked)


def test_store_responses_with_zero_retention_warns(loaded):
    settings = loaded("retention: {done_s: 0}\ndefaults: {store_responses: true}\n" + SHOP)
    assert any("store_responses has no effect" in each for each in warnings(settings))
