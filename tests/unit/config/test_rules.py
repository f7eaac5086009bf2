"""The settings that discard jobs: `filter`, `max_age_s` and `latest_only`."""

import pytest

from relay.config.changes import Configuration, changed_keys
from relay.config.filter_text import read_filter
from relay.errors import ConfigError
from relay.rules.matching.filters import evaluate
from tests.support.config_loading import Load, LoadErrors
from tests.support.markdown import snippet

SHOP = "destinations:\n  shop:\n    url: https://shop.example/\n    signed: false\n"


def test_discard_rules_are_disabled_by_default(loaded: Load) -> None:
    [shop] = loaded(SHOP).resolved_destinations()
    assert not any((shop.max_age_s, shop.latest_only, shop.filter))


def test_rules_example_in_the_docs_works_as_documented(loaded: Load) -> None:
    [shop] = loaded(
        snippet("docs/operate/rules.md", "rules"), SHOP_SECRET="whsec_" + "QUJD" * 8
    ).resolved_destinations()
    assert (shop.max_age_s, shop.latest_only) == (86_400, ("price.changed",))
    payloads = (b'{"total": "100.00", "currency": "EUR"}', b'{"total": "99.99", "currency": "EUR"}', b'{"price": 1}')
    assert [evaluate(shop.filter, each) for each in payloads] == [True, False, True]


def test_invalid_filter_is_rejected_with_its_line_number(refused: LoadErrors) -> None:
    [line] = refused(
        f"{SHOP}    filter:\n      all:\n        - {{path: $.a, eq: 1}}\n        - path: $.b\n          gt: []\n"
    )
    assert line.startswith("relay.yaml:9: destinations.shop.filter.all[1].gt: expected text of at most 255")


@pytest.mark.parametrize(
    ("number", "message"),
    [
        ("01234", "number with a leading zero"),
        ("1234567890.123456789", "would be rounded"),
        ("1e-400", "would be rounded"),
    ],
)
def test_filter_rejects_numbers_with_leading_zeros_or_precision_loss(
    refused: LoadErrors, number: str, message: str
) -> None:
    written = f"{{path: $.a, in: [1, {number}]}}"
    [line] = refused(f"{SHOP}    filter: {written}\n")
    assert line.startswith("relay.yaml:5: destinations.shop.filter.in[1]: ")
    assert message in line
    with pytest.raises(ConfigError, match=message):
        read_filter("--filter", written, print)


@pytest.mark.parametrize("number", ["0", "-0.5", "19.90", "1e3", "0.30000000000000004", "9" * 30, '"01234"'])
def test_filter_value_matches_the_same_literal_in_a_payload(loaded: Load, number: str) -> None:
    [shop] = loaded(f"{SHOP}    deadline_s: 010\n    filter: {{path: $, eq: {number}}}\n").resolved_destinations()
    assert evaluate(shop.filter, number.encode()) is True


def test_filter_value_cannot_be_a_secret_reference(refused: LoadErrors) -> None:
    [line] = refused(f"{SHOP}    filter: {{path: $.a, eq: {{env: S}}}}\n")
    assert line.startswith("relay.yaml:5: destinations.shop.filter.eq: expected text")


def test_reload_reports_a_changed_filter_as_a_single_key(loaded: Load) -> None:
    settings = [loaded(f"{SHOP}    filter: {{path: $.a, eq: {value}}}\n") for value in ("1", "true")]
    old, new = (Configuration(each, each.resolved_destinations()) for each in settings)
    assert changed_keys(old, new) == ["destinations.shop.filter"]
