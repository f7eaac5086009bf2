"""The settings `success_statuses` and `rate_limit_statuses`."""

import pytest

from relay.config.changes import Configuration, changed_keys

SHOP = "destinations:\n  shop:\n    url: https://shop.example/\n    signed: false\n"


@pytest.mark.parametrize(
    ("key", "value", "sentence"),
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
def test_a_status_that_cannot_have_this_meaning_is_refused(refused, key, value, sentence):
    [line] = refused(f"{SHOP}    {key}: {value}\n")
    assert line.startswith(f"relay.yaml:5: destinations.shop.{key}")
    assert sentence in line


def test_a_destination_inherits_them_and_can_accept_any_2xx_again(loaded):
    defaults = "defaults: {success_statuses: [204], rate_limit_statuses: [403]}\n"
    [shop] = loaded(f"{defaults}{SHOP}    success_statuses: []\n").resolved_destinations()
    assert (shop.statuses.success, shop.statuses.rate_limit) == (set(), {403})


@pytest.mark.parametrize("line", ["success_statuses: [204]", "rate_limit_statuses: [403]"])
def test_a_reload_names_the_changed_setting(loaded, line):
    old, new = (
        Configuration(each, each.resolved_destinations()) for each in map(loaded, (SHOP, f"{SHOP}    {line}\n"))
    )
    assert changed_keys(old, new) == [f"destinations.shop.{line.partition(':')[0]}"]
