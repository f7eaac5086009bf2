"""Backward compatibility: configuration that a released version accepted keeps its meaning.

The expected values come from the loader at commit c051702.
"""

import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.config import warnings
from tests.support.config_loading import Load, LoadErrors

OLD = "%YAML 1.1\n---\n"
SHOP = "destinations:\n  a:\n    url: https://a.example\n    signed: false\n    "


@pytest.mark.parametrize(
    "head", [OLD, "%YAML 1.1 # ours\r\n---\r\n", "%TAG !x! tag:example.com,2026:\n---\n", "%EDITOR fold\n---\n"]
)
def test_yaml_directives_are_accepted(loaded: Load, head):
    assert loaded(f"{head}log: {{level: debug}}").log.level == "debug"


@pytest.mark.parametrize(
    ("head", "written", "number"),
    [
        ("", "010", 10),
        (OLD, "010", 8),
        (OLD, "!!int 010", 8),
        (OLD, "'010'", 10),
        (OLD, "08", 8),
        (OLD, "1:30", 90),
        (OLD, "1:00:00", 3_600),
        (OLD, "1:30.5", 90.5),
        ("", "86_400", 86_400),
        ("", "1__0", 10),
        ("", "1_0.5", 10.5),
        ("", "!!float 1_0", 10),
        ("", "0b11", 3),
        ("", "+0x10", 16),
        ("", "0o1_0", 8),
    ],
)
def test_numbers_are_parsed_according_to_the_files_yaml_version(loaded: Load, head, written, number):
    assert loaded(f"{head}retention:\n  dead_s: {written}").retention.dead_s == number


@pytest.mark.parametrize(
    ("head", "written", "text"),
    [("", "1_0", "1_0"), ("", "1:30", "1:30"), (OLD, "08", "08"), ("", "!!binary YWJj", "abc")],
)
def test_string_setting_keeps_number_like_values_as_text(loaded: Load, head, written, text):
    assert loaded(f"{head}replica:\n  name: {written}").replica.name == text


@pytest.mark.parametrize("text", [f"{OLD}replica: {{notify: no}}", "replica: {notify: !!bool Off}"])
def test_boolean_setting_accepts_yaml_1_1_words(loaded: Load, text):
    assert loaded(text).replica.notify is False


@pytest.mark.parametrize("name", ["n", "billing.retry", "a/b", "größe", "a:b", "a@b"])
def test_alias_resolves_to_the_most_recent_anchor_with_that_name(loaded: Load, name):
    settings = loaded(f"""
        web:
          port: &{name} 1
          metrics_destinations: *{name}
        retention:
          batch: &{name} 2
          sweep_s: *{name}
    """)
    assert (settings.web.metrics_destinations, settings.retention.sweep_s) == (1, 2)


def test_ipv6_networks_need_no_quotes(loaded: Load):
    assert loaded("defaults: {egress: [10.0.0.0/8, ::1/128, fd00::]}").defaults.egress == (
        "10.0.0.0/8",
        "::1/128",
        "fd00::/128",
    )


@pytest.mark.parametrize(
    ("rest", "line"),
    [
        ("log:\n  level: @hunter2", "3: not YAML, on this line or the one before"),
        (
            'log:\n  level: "hunter2\\ud800"',
            "3: escape sequence for half of a surrogate pair; write the character itself",
        ),
        (
            "log:\n  level: *hunter2",
            '3: alias (*…) without an anchor (&…); put text that begins with * in quotes, as in "*"',
        ),
        ("log: {level: a,hunter2}", "2: key without a colon; put text that contains a comma in quotes"),
        ("log: {format: xml}", "2: log.format: 'xml': must be 'auto', 'json' or 'text'"),
    ],
)
def test_error_after_yaml_1_2_only_syntax_reports_the_correct_line(refused: LoadErrors, rest, line):
    assert refused(f"defaults: {{egress: [::1/128]}}\n{rest}") == [f"relay.yaml:{line}"]


@pytest.mark.parametrize("text", ["retention: {batch: 3, dead_s}", "? log\nretention: {batch: 3}"])
def test_key_without_a_colon_is_treated_as_empty(loaded: Load, text):
    assert loaded(text).retention.batch == 3


def test_sets_ordered_mappings_and_tagged_merges_are_read(loaded: Load):
    text = f"{SHOP}topics: !!set {{a, b}}\n    headers: !!omap [X: y]\n    !!merge <<: {{deadline_s: 3}}"
    [destination] = loaded(text).resolved_destinations()
    assert (destination.topics, destination.headers, destination.deadline_s) == (("a", "b"), (("X", "y"),), 3)


@pytest.mark.parametrize(
    ("dsn", "key", "value"),
    [
        ("postgresql://h/app?application_name=a@b", "application_name", "a@b"),
        ("postgresql://u:p@h/app?application_name=a@b", "application_name", "a@b"),
        ("postgresql://u:p@h?application_name=a@b", "application_name", "a@b"),
        ("postgresql://h:5432/app?user=relay@p.iam", "user", "relay@p.iam"),
        ("postgresql://h/app?user=u&password=p@ss/3", "password", "p@ss/3"),
        ("postgresql://u@h/app?sslrootcert=/home/me@corp/ca.pem", "sslrootcert", "/home/me@corp/ca.pem"),
        ("postgresql://u@/app?host=@abstract", "host", "@abstract"),
        ("postgresql://u:p@h/app@pool", "dbname", "app@pool"),
        ("host=db password=p dbname=app host=pooler", "host", "pooler"),
        ("host=bücher.example", "host", "bücher.example"),
        ("host=fe80::1%br-0", "host", "fe80::1%br-0"),
        ("host='a, b' port='1, 2'", "port", "1, 2"),
        ("hostaddr=127.1", "hostaddr", "127.1"),
    ],
)
def test_unusual_but_unambiguous_dsn_is_accepted(loaded: Load, dsn, key, value):
    assert conninfo_to_dict(loaded("", RELAY_DATABASE_DSN=dsn).database.current_dsn())[key] == value


@pytest.mark.parametrize("proxy", ["http://me@corp:p@ss@proxy:3128", "http://proxy:3128/path?x", "http://127.1:3128"])
def test_a_proxy_whose_host_is_unambiguous_is_accepted(loaded: Load, proxy):
    assert loaded(f"{SHOP}proxy: {{env: P}}", P=proxy).resolved_destinations()[0].proxy == proxy


@pytest.mark.parametrize("name", ["Billing:Token", "billing/token", "a b"])
def test_env_reference_accepts_any_variable_name_if_the_variable_is_set(loaded: Load, name):
    settings = loaded(f"{SHOP}headers: {{X: {{env: '{name}'}}}}", **{name: "v"})
    assert settings.resolved_destinations()[0].headers == (("X", "v"),)


@pytest.mark.parametrize("topic", ["заказ.paid", "order,paid", ".x", "order\u200b.paid"])
def test_topic_that_can_never_match_a_job_warns(loaded: Load, topic):
    settings = loaded(f"{SHOP}topics: ['{topic}', order.paid]")
    assert "order.paid" in settings.resolved_destinations()[0].topics
    [warning] = warnings(settings)
    assert warning.startswith(f"destinations.a.topics: {topic!r} matches no job")
