"""The `portal` configuration section."""

import json

import pytest

from relay.config import load
from relay.errors import ConfigError
from tests.support.endpoints.installation import KEY, SECTION

URL = "https://app.example/webhooks"


def resolved(folder, portal, **groups):
    content = {"database": {"dsn": "host=db"}, "endpoints": SECTION | {"deadline_s": 15}, "portal": portal, **groups}
    (folder / "relay.yaml").write_text(json.dumps(content))
    return load(folder / "relay.yaml", {"ENDPOINT_KEY": KEY}).resolved_portal()


@pytest.mark.parametrize(
    ("url", "origin", "base"),
    [
        ("https://App.Example:443/Webhooks/", "https://app.example", "/Webhooks"),
        ("https://hooks.example:8443", "https://hooks.example:8443", ""),
        ("http://[::1]:8081/", "http://[::1]:8081", ""),
    ],
)
def test_portal_url_is_normalized_to_a_browser_origin_and_base_path(tmp_path, url, origin, base):
    policy = resolved(tmp_path, {"url": url})
    assert (policy.origin, policy.base) == (origin, base)


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("url", None, "is required"),
        ("url", "http://app.example", "use https"),
        ("url", "https://app.example/a;b", "expected a URL"),
        ("url", "https://app.example/?a", "expected a URL"),
        ("accent", "red; }", "a color in quotes"),
        ("frame_ancestors", ["*"], "an origin"),
        ("frame_ancestors", ["https://a.example; script-src *"], "an origin"),
        ("return_url", "javascript:alert(1)", "expected https://"),
        ("logo_file", "missing.png", "No such file"),
        ("logo_file", "logo.html", "ends in one of"),
        ("link_s", "2d", "86400"),
    ],
)
def test_invalid_portal_setting_is_rejected_with_its_name(tmp_path, key, value, message):
    with pytest.raises(ConfigError, match=rf"portal\.{key}.*{message}"):
        resolved(tmp_path, {"url": URL, key: value})


def test_portal_requires_endpoints_and_a_port_different_from_the_web_port(tmp_path):
    with pytest.raises(ConfigError, match="requires the endpoints section"):
        resolved(tmp_path, {"url": URL}, endpoints={})
    with pytest.raises(ConfigError, match=r"portal\.port.*web\.port"):
        resolved(tmp_path, {"url": URL, "port": 8080}, web={"port": 8080})
