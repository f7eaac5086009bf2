"""`relay check --offline` validates a file without a database, a network or secrets."""

import json
import subprocess
import sys

import pytest

from relay.config import load
from relay.errors import ConfigError
from relay.operator.check.configuration import config_error_results
from relay.operator.check.offline import check_offline

ENV, FILE = {"env": "UNSET"}, {"file": "/run/secrets/absent"}
TLS = {
    "ca_file": "/run/secrets/ca",
    "client_certificate_file": "/run/secrets/cert",
    "client_key_file": "/run/secrets/key",
}
OAUTH2 = {"token_url": ENV, "client_id": ENV, "client_secret": FILE, "parameters": {"account": ENV}}
SHOP = {"url": "https://shop.example/", "topics": ["orders.*"], "secrets": [ENV]}
CAPTURES = {"orders": {"table": "shop.orders", "columns": ["id", "status"]}}
# Uses a secret or a file in every place that accepts one.
EVERYTHING = {
    "database": {"dsn": ENV, "listen_dsn": FILE, "password": FILE, "sleep_after_s": 60},
    "web": {"port": FILE, "admin_token": ENV, "viewer_token": FILE, "wake_url": "http://relay.example:8080"},
    "defaults": {"headers": {"X-Key": FILE}, "proxy": ENV, "tls": TLS},
    "captures": CAPTURES,
    "destinations": {
        "shop": SHOP | {"auth": {"bearer": FILE}, "requests": {"*": {"body": {"key": ENV, "id": "{$.row.id}"}}}},
        "basic": {"url": ENV, "signatures": [{"preset": "github", "secret": FILE}],
                  "auth": {"basic": {"username": ENV, "password": FILE}}},
        "oauth": {"url": FILE, "signed": False, "auth": {"oauth2": OAUTH2}},
        "google": {"url": FILE, "signed": False, "auth": {"google": {}}},
        "aws": {"url": FILE, "signed": False, "auth": {"aws": {"service": "lambda"}}},
        "custom": {"url": ENV, "signed": False, "httpx": {"auth": "absent:Auth", "arguments": {"key": {"a": ENV}}}},
    },
    "endpoints": {
        "keys": [FILE], "proxy": ENV, "proxy_test_url": "https://shop.example/", "tls": {"ca_file": "/run/secrets/ca"},
        "topics": {"a.b": {"schema": {"file": "/run/relay/a.json"}},
                   "a.c": {"schema": {"type": "object"}, "example": {}}},
    },
    "portal": {"url": "https://shop.example/webhooks", "logo_file": "/run/secrets/logo.png"},
}  # fmt: skip
# Runs the command, and ends it at the first attempt to use a socket or to open a secret.
AUDITED = """
import os, sys
def audit(event, arguments):
    is_network = event.startswith("socket.") and event != "socket.gethostname"
    if is_network or (event == "open" and str(arguments[0]).startswith("/run/secrets")):
        print(event, arguments, file=sys.stderr, flush=True)
        os._exit(99)
sys.addaudithook(audit)
from relay.__main__ import main
main()
"""


@pytest.fixture
def write(tmp_path):
    def run(content):
        (file := tmp_path / "relay.yaml").write_text(json.dumps(content))
        return file

    return run


@pytest.fixture
def results(write):
    def run(content, **environ):
        try:
            return check_offline(load(write(content), environ, offline=True))
        except ConfigError as error:
            return config_error_results(error)

    return run


def problems(results):
    return [(each.level, each.sentence) for each in results if each.level != "ok"]


def test_offline_check_opens_no_socket_and_no_secret(write):
    command = [sys.executable, "-c", AUDITED, "--config", write(EVERYTHING), "check", "--offline", "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert {json.loads(line)["level"] for line in done.stdout.splitlines()} == {"ok"}


def test_offline_check_lists_what_it_skipped(results):
    captures = CAPTURES | {"users": {"table": "users", "columns": "all"}}
    found = results(EVERYTHING | {"captures": captures})
    skipped = "\n".join(each.sentence for each in found if each.subject == "not checked")
    for text in (
        "secrets (env UNSET, file /run/secrets/absent)",
        "/run/secrets/cert, /run/secrets/key, /run/secrets/logo.png",
        "(/run/relay/a.json)",
        "(absent:Auth)",
        "types (public.users, shop.orders)",
        "`columns: all` (public.users)",
        "in this file receives (users)",
    ):
        assert text in skipped


@pytest.mark.parametrize(
    "content",
    [
        {"destinations": {"shop": SHOP}},
        {"destinations": {"shop": SHOP}, "databases": {"named": {"north": {"dsn": ENV, "password": FILE}}}},
        {"destinations": {"shop": SHOP}, "databases": {"listed": {"dsn": FILE, "query": "TABLE tenants"}}},
        {"destinations": {"shop": SHOP}, "replica": {"skip_broken_destinations": True}},
        {"endpoints": {"topics": {"a.b": {}}, "proxy_test_url": "https://shop.example/"}},
    ],
)
def test_secrets_that_the_deployment_supplies_are_not_missed(results, content):
    assert problems(results(content)) == []


def test_secret_and_unrelated_variables_are_ignored(results):
    environ = {"RELAY_DATABASE_DSN": "mysql://", "UNSET": "not a signing secret", "RELAY_REVISION": "v1"}
    assert problems(results({"destinations": {"shop": SHOP}}, **environ)) == []


def test_variables_override_other_settings(results):
    content = {"destinations": {"shop": {"url": "https://shop.example/"}}}
    assert problems(results(content)) != []
    assert problems(results(content, RELAY_DEFAULTS_SIGNED="false")) == []


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"topcs": []}, "topcs"),
        ({"secrets": []}, "no signing secret"),
        ({"secrets": [{"env": "whsec_hunter2"}]}, "contains a value instead of a name"),
        ({"headers": {"Host": ENV}}, "headers.Host"),
        ({"url": "http://shop.example/"}, "plain http"),
        ({"requests": {"*": {"method": "DELETE"}}}, "is never sent"),
        ({"requests": {"*": {"body": ["{$.row.total}"]}}}, "add the column to the capture's `columns`"),
        ({"filter": {"path": "$.row.total", "gt": 1}}, "every job of shop.orders is discarded"),
        ({"topics": ["relay.job.dead"], "requests": {"relay.*": {"body": ["{$.id}"]}}}, "become dead letters"),
    ],
)
@pytest.mark.parametrize("skips", [False, True])
def test_mistake_is_a_fault(results, settings, expected, skips):
    destinations = {"shop": SHOP | settings, "other": {"url": ENV, "signed": False}}
    content = {"captures": CAPTURES, "destinations": destinations, "replica": {"skip_broken_destinations": skips}}
    [(level, message)] = problems(results(content))
    assert level == "fault"
    assert expected in message
    assert "hunter2" not in message


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ({"endpoints": {"keys": [], "topics": {"a": {}}}}, "no key is set"),
        ({"endpoints": {"topics": {"a": {"schema": {"type": "object"}, "example": 1}}}}, "does not match the schema"),
        ({"database": {"dsn": "postgresql://a:b@db.example/app"}}, "contains a password"),
    ],
)
def test_mistake_outside_destinations_is_a_fault(results, content, expected):
    [(level, message)] = problems(results(content))
    assert level == "fault"
    assert expected in message


async def test_offline_check_fails_without_a_file(run_relay):
    result = await run_relay("check", "--offline")
    assert result.code == 1
    assert "relay.yaml: cannot be read" in result.out


@pytest.mark.parametrize("option", ["--schema", "--database=north"])
async def test_offline_check_rejects_options_that_need_a_database(run_relay, option):
    result = await run_relay("check", "--offline", option)
    assert result.code == 2
    assert "cannot be combined" in result.err
