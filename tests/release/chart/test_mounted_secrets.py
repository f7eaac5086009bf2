"""Each Job and test pod mounts only the Secrets that it needs, and its command works with only those files."""

import json
from pathlib import Path

import psycopg
import pytest

from tests.release.chart.configuration import SECRET_VALUES, build_pod_environment, load_pod_settings
from tests.release.chart.pod import pod_specs
from tests.release.chart.values import TOKEN
from tests.support.chart.helm import Engine, Helm4
from tests.support.chart.matrix import BILLING, DATABASE, ENDPOINTS, Values, secret
from tests.support.command import run_relay
from tests.support.configuration import merge_groups
from tests.support.endpoints.installation import KEY

# These tests start no replica, so nothing connects to the receivers.
VALUES: Values = DATABASE | {
    "migrate": {"existingSecret": "owner"},
    "test": {"destination": "billing"},
    "destinations": {
        "billing": BILLING | {"on_dead": "skip"},
        "chat": {
            "url": secret("relay-chat"),
            "topics": ["chat.*"],
            "signed": False,
            "auth": {"bearer": secret("bearer")},
            "requests": {"*": {"body": {"key": secret("body")}}},
        },
    },
    "config": {
        "database": {"listen_dsn": secret("listen")},
        "defaults": {"headers": {"X-Key": secret("header")}},
        "endpoints": ENDPOINTS,
        "web": {"admin_token": secret("admin"), "wake_token": secret("wake")},
    },
}
RELAY_LOGIN = {"relay-database", "listen"}
DELIVERY = {"relay-billing", "relay-chat", "bearer", "body", "header", "relay-endpoints"}
REGISTRY = """
SELECT (SELECT jsonb_agg(jsonb_build_array(name, topics, on_dead) ORDER BY name) FROM outbox.destination),
       (SELECT array_agg(name) FROM outbox.topic)
"""


def secrets_by_pod(engine: Engine, values: Values) -> dict[str, set[str]]:
    """Returns the names of the Secrets that each pod receives as files or environment variables."""
    found = {}
    for name, pod in pod_specs(engine.render(values)).items():
        sources = [source for each in pod["volumes"] for source in each.get("projected", {}).get("sources", [])]
        variables = [each["valueFrom"] for each in pod["containers"][0]["env"] if "valueFrom" in each]
        found[name] = {source["secret"]["name"] for source in sources if "secret" in source}
        found[name] |= {each["secretKeyRef"]["name"] for each in variables}
    return found


@pytest.fixture
def run_pod(new_database: str, tmp_path: Path):
    """A function that runs a pod's command with only that pod's files, and returns the exit code and the output."""

    async def run(values: Values, name: str, *more: str, **changed: str) -> tuple[int, str]:
        rendered, root = Helm4().render(values), tmp_path / name
        content = SECRET_VALUES | dict.fromkeys((*RELAY_LOGIN, "owner"), new_database)
        content |= {"relay-endpoints": KEY, "wake": TOKEN, "admin": f"admin-{TOKEN}", **changed}
        arguments = [*pod_specs(rendered)[name]["containers"][0]["args"], *more]
        code, output, error = await run_relay(arguments, build_pod_environment(rendered, name, root, content), root)
        return code, output + error

    return run


def registry(dsn: str) -> tuple:
    with psycopg.connect(dsn) as connection:
        return connection.execute(REGISTRY).fetchone()


def test_each_pod_gets_only_the_secrets_that_its_command_reads(engine: Engine) -> None:
    assert secrets_by_pod(engine, VALUES) == {
        "Deployment relay": RELAY_LOGIN | DELIVERY | {"admin", "wake"},
        "Job relay-setup": {"owner"},
        "Job relay-sync": RELAY_LOGIN | DELIVERY,
        "Job relay-served": RELAY_LOGIN,
        "Pod relay-check": RELAY_LOGIN | DELIVERY | {"admin", "wake"},
        "Pod relay-deliver": {"owner", "wake"},
    }


@pytest.mark.parametrize(
    "changed",
    [
        {"config": merge_groups(VALUES["config"], {"web": {"wake_url": "https://own.example"}})},
        {"extraEnv": [{"name": "RELAY_WEB_WAKE_URL", "value": "https://own.example"}]},
        {"extraEnvFrom": [{"configMapRef": {"name": "more"}}]},
    ],
)
def test_sync_gets_the_wake_token_if_it_may_have_a_wake_url(engine: Engine, changed: Values) -> None:
    assert "wake" in secrets_by_pod(engine, VALUES | changed)["Job relay-sync"]


def test_wake_url_in_the_environment_is_valid_in_a_job_without_the_wake_token(tmp_path: Path) -> None:
    rendered = Helm4().render(VALUES | {"extraEnv": [{"name": "RELAY_WEB_WAKE_URL", "value": "https://own.example"}]})
    assert load_pod_settings(rendered, "Job relay-setup", tmp_path, SECRET_VALUES).web.wake_url == "https://own.example"


def test_every_pod_gets_the_files_that_a_connection_string_may_name(engine: Engine) -> None:
    billing = BILLING | {"tls": {"ca_file": {"configMapKeyRef": {"name": "company", "key": "ca.crt"}}}}
    values = VALUES | {"destinations": {"billing": billing}, "extraFiles": [secret("client-key")]}
    for pod in pod_specs(engine.render(values)).values():
        volumes = json.dumps(pod["volumes"])
        assert ("configmaps/company/ca.crt" in volumes, "secrets/client-key/dsn" in volumes) == (True, True)


@pytest.mark.parametrize(
    "changed",
    [
        {},
        {"migrate": {}},
        {
            "database": {},
            "databases": {"named": {"north": {"dsn": secret("relay-database"), "listen_dsn": secret("listen")}}},
            "migrate": {"databases": {"named": {"north": {"dsn": secret("owner")}}}},
            "config": VALUES["config"] | {"database": {}},
        },
        {
            "config": merge_groups(VALUES["config"], {"web": {"viewer_token": {"env": "RELAY_VIEWER"}}}),
            "extraEnv": [
                {"name": "RELAY_VIEWER", "value": f"viewer-{TOKEN}"},
                {"name": "RELAY_ENDPOINTS_MAX_PER_TENANT", "value": "5"},
                {"name": "RELAY_PORTAL_URL", "value": "https://app.example/webhooks"},
            ],
        },
    ],
    ids=["an owner", "one login", "multiple databases", "variables that depend on other settings"],
)
async def test_each_hook_works_with_only_its_own_files(run_pod, new_database: str, changed: Values) -> None:
    values = VALUES | changed
    for name in ("Job relay-setup", "Job relay-sync"):
        code, output = await run_pod(values, name)
        assert code == 0, output
    assert registry(new_database) == ([["billing", ["order.*"], "skip"], ["chat", ["chat.*"], "block"]], ["order.paid"])
    _, output = await run_pod(values, "Job relay-served", "--wait", "0s")
    assert output.count("no running replica serves it yet") == len(values["destinations"]), output
    _, output = await run_pod(values, "Pod relay-deliver", "--wait", "0s")
    assert "for billing is pending" in output, output


async def test_sync_registers_nothing_if_a_signing_secret_is_invalid(run_pod, new_database: str) -> None:
    await run_pod(VALUES, "Job relay-setup")
    code, output = await run_pod(VALUES, "Job relay-sync", **{"relay-billing": "whsec_?"})
    assert (code, "destinations.billing.secrets" in output) == (2, True), output
    assert registry(new_database) == (None, None)


async def test_sync_job_creates_a_capture_that_pods_without_the_owners_login_can_check(
    run_pod, new_database: str
) -> None:
    captures = {"order": {"table": "orders", "columns": ["id"]}}
    config = merge_groups(VALUES["config"], {"captures": captures, "database": {"capture_dsn": secret("tables")}})
    with psycopg.connect(new_database) as connection:
        connection.execute("CREATE TABLE orders (id int PRIMARY KEY)")
    for name in ("Job relay-setup", "Job relay-sync"):
        code, output = await run_pod(VALUES | {"config": config}, name, tables=new_database)
        assert code == 0, output
    assert "created the capture order on public.orders" in output
    _, output = await run_pod(VALUES | {"config": config}, "Pod relay-check")
    assert ("1 table: triggers fire" in output, "capture_dsn" in output) == (True, False), output
