"""Validation of individual settings and of constraints between settings."""

import pytest

from tests.support.config_loading import Load, LoadErrors

SUFFIX = "expected at most 64 characters from A-Z a-z 0-9 _ -, on each side of an optional {database}"
TOPIC = (
    "expected a topic (1 to 255 characters from A-Z a-z 0-9 _ . : / -, beginning with a letter, digit or _), "
    "prefix.* or *"
)
PERCENT = "percent-encode characters of a password that are not letters or digits"
PATH = (
    "expected a path such as /relay/admin, without a host: "
    "each segment must begin with / and contain only A-Z a-z 0-9 . _ ~ -"
)
UNSIGNED = "destinations:\n  a:\n    url: https://a.example\n    signed: false\n"


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("log: {colour: x}", "log.colour: unknown key; the keys here are level, format"),
        ("log: 4", "log: is a number or boolean; must be a mapping"),
        ("replica: {name: 42}", "replica.name: 42: must be a valid string; quote it"),
        ("replica: {name: a b}", "replica.name: 'a b': expected up to 200 visible ASCII characters"),
        ("replica: {lease_s: .inf}", "replica.lease_s: inf: must be a finite number"),
        ("replica: {lease_s: soon}",
         "replica.lease_s: 'soon': expected seconds, or a duration such as 500ms, 30s, 5m, 1h30m or 7d"),
        ("replica: {poll_s: 0}", "replica.poll_s: 0: must be greater than 0"),
        ("replica: {poll_s: true}", "replica.poll_s: true: must be a number"),
        ("database: {pool_size: 1}", "database.pool_size: 1: must be greater than or equal to 2"),
        ("database: {listen_dsn: {environment: X}}",
         "database.listen_dsn: expected a connection string, {env: NAME} or {file: PATH}"),
        ("defaults: {max_in_flight_total: 0}", "defaults.max_in_flight_total: 0: must be greater than or equal to 1"),
        ("defaults: {rate_per_s_total: 0.0002}",
         ("defaults.rate_per_s_total: 0.0002: must be at least 0.000278 (one request per hour); "
      "to stop deliveries, use `relay pause`")),
        ("defaults: {retry: {jitter: 1.5}}", "defaults.retry.jitter: 1.5: must be less than or equal to 1"),
        ("defaults: {permanent_statuses: [99]}",
         "defaults.permanent_statuses[0]: 99: must be greater than or equal to 100"),
        ("defaults: {permanent_statuses: 400}",
         "defaults.permanent_statuses: is a number or boolean; must be a list; write [400]"),
        ("defaults: {egress: private}",
         "defaults.egress: 'private': expected any, public, or a list of networks such as [10.0.0.0/8]"),
        ("defaults: {egress: [10.0.0.1/8]}",
         "defaults.egress: 10.0.0.1/8 has host bits set; write a network such as 10.0.0.0/8"),
        ("defaults: {egress: [lan]}",
         "defaults.egress: 'lan' does not appear to be an IPv4 or IPv6 network; write a network such as 10.0.0.0/8"),
        ("defaults: {headers: {X-Version: 2}}",
         ("defaults.headers.X-Version: a header value must be a string (quote numbers and dates), "
      "{env: NAME} or {file: PATH}")),
        ("defaults: {headers: {authorization: Bearer x}}",
         "defaults.headers.authorization: is a credential; use a secret reference: {env: NAME} or {file: PATH}"),
        ("defaults: {proxy: 'socks://x'}", "defaults.proxy: not a proxy URL: expected http://HOST:PORT; " + PERCENT),
        ("defaults: {tls: {minimum_version: 1.1}}", "defaults.tls.minimum_version: '1.1': must be '1.2' or '1.3'"),
        ("destinations: {A: {url: 'https://a', signed: false}}",
         "destinations.A: 'A': expected 1 to 63 characters from a-z 0-9 _ -, beginning with a letter or digit"),
        ("destinations: {a: }", "destinations.a.url: not set, and there is no default"),
        ("replica: {drain_s: 30.5}",
         ("replica.drain_s: 30.5 s + 10 s must be at most replica.termination_grace_s, 40 s; "
          "lower this value, or remove it to use an automatic drain time")),
        ("replica: {termination_grace_s: 9}",
         "replica.termination_grace_s: 9 s is too short for a graceful shutdown; allow at least 10 s"),
        ("{defaults: {deadline_s: 20}, replica: {drain_s: 25}}",
         "defaults.deadline_s: 20 s + 5 s must be less than replica.drain_s, 25 s"),
        *((f"web: {{admin_path: '{path}'}}", f"web.admin_path: '{path}': {PATH}")
          for path in ("relay", "/", "//a.example", "/a/..", "/a b", "/a;b", "/{a}")),
        ("web: {trusted_user_header: X-User}",
         "web.trusted_user_header: requires web.trusted_proxies, which is not set"),
        ("replica: {lease_s: 20}", "defaults.deadline_s: 15 s + 5 s must be less than replica.lease_s, 20 s"),
        ("defaults: {retry: {base_s: 90, cap_s: 80}}",
         "defaults.retry.cap_s: 80 s is less than defaults.retry.base_s, 90 s"),
        ("defaults: {tls: {client_key_file: k}}",
         "defaults.tls.client_key_file: k has no certificate; defaults.tls.client_certificate_file is not set"),
    ],
)  # fmt: skip
def test_an_error_shows_the_value_and_what_is_allowed(refused: LoadErrors, text: str, line: str) -> None:
    [error] = refused(text)
    assert error.removeprefix("relay.yaml:1: ").removeprefix("relay.yaml: ") == line


@pytest.mark.parametrize(
    ("text", "path", "message"),
    [
        ("topics: ['order*']", "topics[0]", f"'order*': {TOPIC}"),
        ("topics: ['*.paid']", "topics[0]", f"'*.paid': {TOPIC}"),
        ("topics: order.paid", "topics", "is text; must be a list; write [order.paid]"),
        ("key_suffix: a.b", "key_suffix", f"'a.b': {SUFFIX}"),
        ("key_suffix: '{db}'", "key_suffix", f"'{{db}}': {SUFFIX}"),
        ("key_suffix: {database}", "key_suffix", "must be a valid string; quote it if it begins with {"),
        (
            "key_suffix: 'eu-{database}'",
            "key_suffix",
            "contains {database}, but databases is not set, so the database has no name; use a literal name instead",
        ),
        ("headers: {Host: a}", "headers.Host", "header 'Host' is set by the relay and cannot be replaced"),
        ("headers: {x-a: a, X-A: b}", "headers.X-A", "is the same header as destinations.a.headers.x-a"),
        ("tls: {ca_file: /nope}", "tls.ca_file", "/nope cannot be read: No such file or directory"),
        ("deadline_s: 56", "deadline_s", "56 s + 5 s must be less than replica.lease_s, 60 s"),
        ("retry: {cap_s: 4}", "retry.cap_s", "4 s is less than defaults.retry.base_s, 5 s"),
        ("secrets: [{env: S}]", "secrets", "1 listed, but destinations.a.signed is false; remove one of the two"),
    ],
)
def test_an_error_in_a_destination_names_its_line(refused: LoadErrors, text: str, path: str, message: str) -> None:
    assert f"relay.yaml:5: destinations.a.{path}: {message}" in refused(f"{UNSIGNED}    {text}\n")


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("ftp://a.example", "scheme 'ftp' is not supported: write https://…"),
        ("a.example/x", "scheme '' is not supported: write https://…"),
        ("https:///x", "has no host: write https://HOST/PATH"),
        ("https://u@a.example", "contains a user or password; use a header with a secret reference"),
        ("https://a.example/#x", "has a fragment (#…), which is never sent; remove it"),
        ("https://a.example/#", "has a fragment (#…), which is never sent; remove it"),
        ("https://a.example/ü", "path and query must be ASCII; percent-encode the rest"),
        *(
            (url, "not a URL (invalid port or host, or contains a space, backslash or control character)")
            for url in ("https://a.example:x", "https://a.example:99999", "https://[::1", "https://a b", "https://a\\b")
        ),
        ("https://0177.0.0.1", "0177.0.0.1 is an unusual notation of 127.0.0.1; write 127.0.0.1"),
        ("https://2852039166", "169.254.169.254 is link-local, where clouds serve credentials; no policy allows it"),
        *(
            (url, "not a URL (invalid port or host, or contains a space, backslash or control character)")
            for url in ("https://[v1.a]", "https://[::1]]", "https://[::1]x", "https://a[::1]")
        ),
        (
            "http://a.example",
            "plain http to a.example: use https, or set destinations.a.insecure_http to true (it is false)",
        ),
    ],
)
def test_unusable_url_is_rejected(refused: LoadErrors, url: str, message: str) -> None:
    assert refused(f"destinations: {{a: {{url: '{url}', signed: false}}}}") == [
        f"relay.yaml:1: destinations.a.url: {message}"
    ]


def test_url_outside_the_egress_policy_is_rejected_unless_a_proxy_is_set(refused: LoadErrors, loaded: Load) -> None:
    text = "destinations: {a: {url: 'https://10.0.0.1', signed: false, egress: %s}}"
    outside = "10.0.0.1 is outside the destination's egress policy (public); destinations.a.egress does not allow it"
    assert refused(text % "public") == [f"relay.yaml:1: destinations.a.url: {outside}"]
    loaded(text % "[10.0.0.0/8]")
    # With a proxy, the relay does not connect to the URL's address.
    loaded(text % "public, proxy: 'http://proxy:3128'")


@pytest.mark.parametrize("host", ["localhost:8080", "127.0.0.1", "[::1]:1", "app.localhost"])
def test_plain_http_is_allowed_on_loopback(loaded: Load, host: str) -> None:
    loaded(f"destinations: {{a: {{url: 'http://{host}/x', signed: false}}}}")


def test_insecure_http_allows_plain_http_to_other_hosts(loaded: Load) -> None:
    loaded("destinations: {a: {url: 'http://a.svc', insecure_http: true, signed: false}}")


def test_a_destination_without_secrets_must_set_signed_to_false(refused: LoadErrors) -> None:
    assert refused("destinations: {a: {url: 'https://a.example'}}") == [
        "relay.yaml:1: destinations.a.secrets: no signing secret: list one, or set defaults.signed to false"
    ]


def test_all_errors_are_reported_together(refused: LoadErrors) -> None:
    assert len(refused("log: {level: loud, format: xml}\ndatabase: {pool_size: 1}\nnope: 1")) == 4


def test_drain_time_may_equal_the_grace_period_minus_10_s(loaded: Load) -> None:
    assert loaded("replica: {drain_s: 30}").replica.drain_s == 30
