"""The sender can send to every URL that the configuration accepts; errors say what to write instead."""

import re

import httpx
import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from relay.config.url_parts import split_url
from relay.errors import ConfigError
from relay.http.connections import dial
from relay.rules.access.egress import host_error
from tests.support.config_loading import Load, LoadErrors

NO_URL = "not a URL (invalid port or host, or contains a space, backslash or control character)"
NO_PROXY = (
    "not a proxy URL: expected http://HOST:PORT; percent-encode characters of a password that are not letters or digits"
)


def with_url(url: str) -> str:
    """Returns a configuration with one destination that has this URL."""
    return f"destinations: {{a: {{signed: false, insecure_http: true, url: {url!a}}}}}".replace("'", '"')


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("https://i❤.ws/hook", "i❤.ws is not a valid host name"),
        ("https://exam\u00adple.com/", "exam\\xadple.com is not a valid host name"),
        ("https://\u200dé.example/", "\\u200dé.example is not a valid host name"),
        ("https://\u00ad.ws/", "\\xad.ws is not a valid host name"),
        (f"https://{'é' * 63}.example/", f"{'é' * 63}.example is not a valid host name"),
        (f"https://{'a.' * 127}example/", "the host has 261 characters; the maximum is 253"),
        ("https://a.example/" + "x" * 65_519, "has 65537 characters; the maximum is 65536"),
        ("https://a.example:0/", NO_URL),
        ("https://a.example:-1/", NO_URL),
        ("https://a.example:4_43/", NO_URL),
        ("https:a.example/x", "has no host: write https://HOST/PATH"),
    ],
    ids=lambda value: value[:24],
)
def test_unusable_url_is_rejected_with_advice(refused: LoadErrors, url: str, message: str) -> None:
    assert refused(with_url(url)) == [f"relay.yaml:1: destinations.a.url: {message}"]


@pytest.mark.parametrize(
    "url", ["https://bücher.example/", "https://faß.example", "https://xn--i-7iq.ws/", "HTTPS://A.example:443/?q=%zz"]
)
def test_a_url_that_the_sender_can_parse_is_accepted(loaded: Load, url: str) -> None:
    assert loaded(with_url(url)).destinations["a"].url == url


_hosts = st.one_of(
    st.text(st.characters(codec="utf-8"), min_size=1, max_size=12),
    st.text("abé❤\u00ad\u200dßİ.-_xn1%:[]@", min_size=1, max_size=12),
    st.from_regex(r"[a-z0-9❤é-]{1,70}\.(ws|example)", fullmatch=True),
)


_schemes, _ports = st.sampled_from(["http", "https", "HTTPS"]), st.sampled_from(["", ":", ":1", ":443", ":65536"])
_paths = st.text("/ab?=%.&+~*'@:;,[]", max_size=9)


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow], deadline=None)
@given(st.builds("{}://{}{}{}".format, _schemes, _hosts, _ports, _paths))
@example("https://i❤.ws/hook")
@example("https://[::ffff:10.0.0.1]:1/")
def test_the_sender_can_parse_every_accepted_url(loaded: Load, url: str) -> None:
    try:
        [destination] = loaded(with_url(url.replace("'", "%27"))).resolved_destinations()
    except ConfigError:
        return
    read = httpx.URL(destination.url)
    assert (host_error(dial.host(read)), read.scheme in dial._PORTS) == (None, True)
    assert dial.authority(read).isascii()
    assert read.raw_path.startswith(b"/")


@pytest.mark.parametrize(
    "proxy",
    [
        "http://u:hunter2@ss/3@proxy:3128",
        "http://u:12/hunter2@proxy:3128",
        "http://u:hunter2?ss@proxy:3128",
        "http://u:hunter2#ss@proxy:3128",
        "http://hunter2❤:3128",
        "http://proxy:0",
        "ftp://hunter2",
    ],
)
def test_a_proxy_password_must_be_percent_encoded(refused: LoadErrors, proxy: str) -> None:
    [line] = refused("destinations: {a: {url: 'https://a.example', signed: false, proxy: {env: P}}}", P=proxy)
    assert line == f"relay.yaml:1: destinations.a.proxy: {NO_PROXY}"


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        ("https://a.example/trace/{id}", "has no {trace_id}"),
        ("javascript:open({trace_id})", "does not begin with http://HOST"),
        ("/trace/{trace_id}", "does not begin with http://HOST"),
        ("https://me:word@a.example/{trace_id}", "contains a user or password"),
    ],
)
def test_invalid_tracing_url_is_rejected(loaded: Load, url: str, cause: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        loaded(f"tracing: {{url: '{url}'}}")
    assert cause in str(refusal.value)
    assert "me:word" not in str(refusal.value)


@pytest.mark.parametrize("url", ["http://a.example/#/trace/{trace_id}", 'https://a.example/?q={"id":"{trace_id}"}'])
def test_tracing_url_may_contain_a_fragment_or_json(loaded: Load, url: str) -> None:
    assert loaded(f"tracing: {{url: '{url}'}}").tracing.url == url


@pytest.mark.parametrize("proxy", ["http://me@corp:p@ss@proxy:3128", "http://proxy:3128/path?x", "http://127.1:3128"])
def test_a_proxy_whose_host_is_unambiguous_is_accepted(loaded: Load, proxy):
    text = "destinations: {a: {url: 'https://a.example', signed: false, proxy: {env: P}}}"
    assert loaded(text, P=proxy).resolved_destinations()[0].proxy == proxy


_PIECES = ["a", "B", "0", "1", "255", "256", "01", ".", "..", "-", "_", "~", "%", "%2e", ":", "/", "?", "=", "é", "\n"]
_TEXT = st.lists(st.sampled_from(_PIECES), max_size=5).map("".join)


@settings(max_examples=300)
@given(
    st.sampled_from(["http", "https", "HTTP"]),
    st.sampled_from(["a.example", "a", "10.0.0.1", "10.0.0.256", "10.0.0.01", "A.example", "[::1]"]) | _TEXT,
    st.sampled_from(["", ":80", ":443", ":8080", ":080", ":"]),
    st.just("") | _TEXT.map("/{}".format),
)
def test_url_is_split_as_the_sender_splits_it(scheme: str, host: str, port: str, path: str) -> None:
    text = f"{scheme}://{host}{port}{path}"
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL as error:
        with pytest.raises(ValueError, match=re.escape(str(error))):
            split_url(text)
    else:
        parts = split_url(text)
        assert (parts.host.encode(), parts.port, parts.path_and_query.encode()) == (
            url.raw_host,
            url.port,
            url.raw_path,
        )
        assert parts.base == f"{url.scheme}://{url.netloc.decode()}"
