"""Destinations: what they inherit, how they are resolved, and warnings about them."""

import re
from collections.abc import Callable
from functools import partial
from itertools import permutations
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from relay.config import warnings
from relay.config.destinations import Defaults, DestinationSettings
from relay.config.errors import NON_INHERITED_KEYS
from relay.config.resolve import file_digest
from relay.config.warnings import overlap_warnings
from relay.model import destination as model
from tests.support.config_loading import Load, LoadErrors
from tests.support.profiling import count_calls, cpu_us


def test_minimal_destination_config_resolves_to_the_destination_dataclass_defaults(loaded: Load) -> None:
    [destination] = loaded("destinations: {a: {url: 'https://a.example', signed: false}}").resolved_destinations()
    assert destination == model.Destination(name="a", url="https://a.example")


def test_every_destination_setting_is_copied_to_the_destination_dataclass(loaded: Load, tmp_path: Any) -> None:
    (tmp_path / "x.pem").write_text("")
    pem = tmp_path / "x.pem"
    [destination] = loaded(f"""
        destinations:
          a:
            url: https://a.example/x
            topics: [order.*]
            secrets: [{{env: S}}]
            key_suffix: two
            headers: {{X-A: b}}
            deadline_s: 9
            connect_timeout_s: 2
            connection_max_age_s: 5
            max_in_flight: 3
            rate_per_s: 0.5
            max_in_flight_total: 9
            rate_per_s_total: 1.5
            retry: {{max_attempts: 2, base_s: 1, factor: 2, cap_s: 3, jitter: 0, retry_after_cap_s: 4}}
            permanent_statuses: [400]
            on_dead: skip
            tls: {{ca_file: {pem}, client_certificate_file: {pem}, client_key_file: {pem}, minimum_version: 1.3}}
            proxy: http://proxy:3128
            egress: [10.0.0.0/8, 'fd00::/8']
            key_form: structured
    """).resolved_destinations()
    assert destination == model.Destination(
        name="a",
        url="https://a.example/x",
        topics=("order.*",),
        secrets=(b"ABC" * 8,),
        headers=(("X-A", "b"),),
        redactions=("QUJD" * 8,),
        deadline_s=9,
        connect_timeout_s=2,
        connection_max_age_s=5,
        max_in_flight=3,
        rate_per_s=0.5,
        max_in_flight_total=9,
        rate_per_s_total=1.5,
        retry=model.RetryPolicy(2, 1, 2, 3, 0, 4, early=False),
        permanent_statuses=frozenset({400}),
        on_dead="skip",
        key_form="structured",
        key_suffix="two",
        egress=("10.0.0.0/8", "fd00::/8"),
        tls=model.Tls(
            str(pem),
            str(pem),
            str(pem),
            "1.3",
            tuple((f"{key}_file", file_digest(str(pem))) for key in ("ca", "client_certificate", "client_key")),
        ),
        proxy="http://proxy:3128",
    )


def test_destinations_inherit_keys_and_merge_mappings(loaded: Load) -> None:
    settings = loaded("""
        defaults:
          deadline_s: 10
          rate_per_s: 5
          permanent_statuses: [400]
          retry: {max_attempts: 3, base_s: 2}
          headers: {X-All: a, X-Own: a}
          signed: false
        destinations:
          a: {url: 'https://a.example', retry: {base_s: 7}, headers: {X-Own: b}, permanent_statuses: [422]}
          b: {url: 'https://b.example', deadline_s: 12, rate_per_s: }
    """)
    a, b = settings.resolved_destinations()
    assert (a.deadline_s, a.rate_per_s, a.permanent_statuses) == (10, 5, frozenset({422}))
    assert (a.retry.max_attempts, a.retry.base_s, a.retry.factor) == (3, 7, 4)
    assert a.headers == (("X-All", "a"), ("X-Own", "b"))
    assert (b.deadline_s, b.rate_per_s, b.permanent_statuses) == (12, None, frozenset({400}))
    assert settings.destinations["a"].deadline_s == 10


def test_destination_secret_reference_overrides_the_one_in_defaults(loaded: Load) -> None:
    text = """
        defaults: {headers: {Authorization: {file: /nope}}, signed: false}
        destinations: {a: {url: 'https://a.example', headers: {Authorization: {env: T}}}}
    """
    assert loaded(text, T="Bearer t").resolved_destinations()[0].headers == (("Authorization", "Bearer t"),)


def test_error_in_defaults_is_reported_once_and_not_per_destination(refused: LoadErrors) -> None:
    both = "destinations: {a: {url: 'https://a.example'}, b: {url: 'https://b.example'}}"
    assert refused(f"defaults: {{signed: false, deadline_s: -1}}\n{both}") == [
        "relay.yaml:1: defaults.deadline_s: -1: must be greater than 0"
    ]
    assert refused(f"defaults: {{signed: false, headers: {{X-A: {{env: NOPE}}}}}}\n{both}") == [
        "relay.yaml:1: defaults.headers.X-A: environment variable NOPE is not set or empty"
    ]


def test_non_inherited_keys_constant_lists_every_destination_key_missing_from_defaults() -> None:
    assert {
        (key,) for key in DestinationSettings.model_fields.keys() - Defaults.model_fields.keys()
    } == NON_INHERITED_KEYS


def test_settings_are_frozen(loaded: Load) -> None:
    settings = loaded("")
    with pytest.raises(ValidationError):
        settings.replica.lease_s = 1


def _pair(first: str, second: str) -> str:
    return f"""
        defaults: {{signed: false}}
        destinations:
          a: {{{first}}}
          b: {{{second}}}
    """


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("url: 'https://x.example/1', topics: [a]", "url: 'https://X.example:443/2', topics: [b, a]"),
        ("url: 'https://x.example/1', topics: ['a.*']", "url: 'https://x.example/2', topics: [a.b]"),
        ("url: 'https://x.example/1', topics: [a.b.c]", "url: 'https://x.example/2', topics: ['a.*']"),
        ("url: 'https://x.example/1', topics: ['*']", "url: 'https://x.example/2', topics: ['a.*']"),
    ],
)
def test_common_topics_at_the_same_origin_cause_a_warning(loaded: Load, first: str, second: str) -> None:
    [warning] = warnings(loaded(_pair(first, second)))
    assert warning.startswith("destinations.a and destinations.b have overlapping topics and the same origin")


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("url: 'https://x.example', topics: [a]", "url: 'https://x.example', topics: [b, 'aa.*']"),
        ("url: 'https://x.example', topics: [a]", "url: 'https://x.example:444', topics: [a]"),
        ("url: 'https://x.example', topics: [a]", "url: 'https://x.example', topics: [a], key_suffix: b"),
        ("url: 'https://x.example', topics: [a]", "url: 'https://y.example', topics: [a]"),
    ],
)
def test_destinations_without_an_overlap_cause_no_warning(loaded: Load, first: str, second: str) -> None:
    assert warnings(loaded(_pair(first, second))) == []


def test_group_of_overlapping_destinations_causes_a_single_warning(loaded: Load) -> None:
    each = "".join(f"d-{n}: {{url: 'https://x.example/{n}', topics: [order.*]}}, " for n in range(9))
    other = "".join(f"e-{n}: {{url: 'https://x.example/{n}', topics: [shop.paid]}}, " for n in range(2))
    orders, shops = warnings(loaded(f"defaults: {{signed: false}}\ndestinations: {{{each}{other}}}"))
    assert orders.startswith(
        "destinations.d-0, destinations.d-1, destinations.d-2 and 6 more destinations have overlapping"
    )
    assert shops.startswith("destinations.e-0 and destinations.e-1 have overlapping topics")


TOPICS = ["*", "a", "a.*", "a.b", "a.b.*", "a.b.c", "b", "b.*", "ab.*"]


@given(st.lists(st.lists(st.sampled_from(TOPICS), max_size=2), min_size=2, max_size=5))
def test_overlap_warnings_name_every_overlapping_destination(subscriptions: list[list[str]]) -> None:
    def covers(pattern: str, topic: str) -> bool:
        return pattern in ("*", topic) or (pattern.endswith(".*") and topic.startswith(pattern[:-1]))

    def meet(one: list[str], two: list[str]) -> bool:
        return any(covers(p, q) or covers(q, p) for p in one for q in two)

    named = {f"d{n}": topics for n, topics in enumerate(subscriptions)}
    destinations = {
        name: DestinationSettings.model_validate({"url": f"https://x.example/{name}", "topics": topics})
        for name, topics in named.items()
    }
    text = " ".join(overlap_warnings(destinations))
    if "more destination" in text:
        return
    meeting = {a for a, b in permutations(named, 2) if meet(named[a], named[b])}
    assert set(re.findall(r"destinations\.(\w+)", text)) == meeting


@pytest.mark.slow
@pytest.mark.parametrize(
    "cost", [count_calls, pytest.param(partial(cpu_us, rounds=2), marks=pytest.mark.timed, id="time")]
)
def test_cost_of_overlap_warnings_grows_linearly_with_destinations(cost: Callable[..., float]) -> None:
    def cost_of(number: int) -> float:
        destinations = {
            f"d-{n}": DestinationSettings.model_validate(
                {"url": f"https://x.example/{n}", "topics": ["order.paid", "a.*"]}
            )
            for n in range(number)
        }
        return cost(lambda: next(overlap_warnings(destinations)))

    assert cost_of(2_000) < 20 * cost_of(200)


def test_a_configuration_without_destinations_causes_a_warning(loaded: Load) -> None:
    [warning] = warnings(loaded(""))
    assert warning.startswith("destinations: none is configured")
