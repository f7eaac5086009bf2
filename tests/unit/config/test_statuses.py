"""The settings `success_statuses` and `rate_limit_statuses`."""

import pytest

from relay.config.changes import Configuration, changed_keys

SHOP = "destinations:\n  shop:\n    url: https://shop.example/\n    signed: false\n"


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("success_statuses", "[404]", "299"),
        ("rate_limit_statuses", "[200]", "400"),
        (
            "success_statuses",
            "[204]\n    permanent_statuses: [204]",
            "204, which is also in destinations.shop.permanent_",
        ),
        (
            "rate_limit_statuses",
            "[403]\n    permanent_statuses: [403]",
            "403, which is also in destinations.shop.permanent_",
        ),
    ],
)
def test_out_of_range_or_conflicting_status_is_rejected(refused, key, value, message):
    [line] = refused(f"{SHOP}    {key}: {value}\n")
    assert line.startswith(f"relay.yaml:5: destinations.shop.{key}")
    assert message in line


def test_destination_inherits_status_lists_and_can_override_them_with_an_empty_list(loaded):
    defaults = "defaults: {success_statuses: [204], rate_limit_statuses: [403]}\n"
    [shop] = loaded(f"{defaults}{SHOP}    success_statuses: []\n").resolved_destinations()
    assert (shop.statuses.success, shop.statuses.rate_limit) == (set(), {403})


@pytest.mark.parametrize("line", ["success_statuses: [204]", "rate_limit_statuses: [403]"])
def test_reload_detects_a_changed_status_list(loaded, line):
    old, new = (
        Configuration(each, each.resolved_destinations()) for each in map(loaded, (SHOP, f"{SHOP}    {line}\n"))
    )
    assert changed_keys(old, new) == [f"destinations.shop.{line.partition(':')[0]}"]
