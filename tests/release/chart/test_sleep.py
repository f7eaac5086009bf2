"""The chart with `sleep_after_s` set: wake tokens, wake URLs and network policies."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest

from tests.release.chart.configuration import SECRET_VALUES, load_pod_settings
from tests.release.chart.pod import get_manifest, pod_specs
from tests.release.chart.values import SLEEP_VALUES, TOKEN, WITH_PORTAL
from tests.support.chart.helm import CHART, Engine, Helm4
from tests.support.configuration import merge_groups
from tests.support.queries import until
from tests.support.receiver import Receiver, status

OWN_ADDRESS = {"config": merge_groups(WITH_PORTAL["config"], {"web": {"wake_url": "https://own.example"}})}


def test_replicas_get_the_wake_token_from_its_secret(tmp_path: Path) -> None:
    settings = load_pod_settings(
        Helm4().render(SLEEP_VALUES), "Deployment relay", tmp_path, SECRET_VALUES | {"relay-wake": TOKEN}
    )
    assert (settings.database.sleep_after_s, settings.web.wake_token.text()) == (60, TOKEN)


@pytest.mark.parametrize("owner", ["Deployment relay", "Deployment relay-portal", "Pod relay-check"])
def test_pods_send_wake_requests_to_the_service(engine: Engine, tmp_path: Path, owner: str) -> None:
    rendered = engine.render(WITH_PORTAL)
    address = load_pod_settings(
        rendered, owner, tmp_path, SECRET_VALUES | {"relay-wake": TOKEN}
    ).resolved_wake_address()
    namespace = get_manifest(rendered, "Service", "relay")["metadata"]["namespace"]
    assert (address.url, address.token) == (f"http://relay.{namespace}.svc:8080", TOKEN)


@pytest.mark.parametrize(
    ("changed", "owner", "url"),
    [
        (OWN_ADDRESS, "Deployment relay-portal", "https://own.example"),
        ({"service": {"enabled": False}}, "Deployment relay", None),
        ({}, "Job relay-sync", None),
    ],
    ids=["an address in the values", "no Service", "a hook"],
)
def test_default_wake_url_is_not_set_for_hooks_without_a_service_or_if_overridden(
    tmp_path: Path, changed: dict, owner: str, url: str | None
) -> None:
    assert load_pod_settings(Helm4().render(WITH_PORTAL | changed), owner, tmp_path, SECRET_VALUES).web.wake_url == url


def test_portal_mounts_only_the_secrets_for_the_database_the_keys_and_the_wake_token() -> None:
    volumes = pod_specs(Helm4().render(WITH_PORTAL))["Deployment relay-portal"]["volumes"]
    sources = [source for each in volumes for source in each.get("projected", {}).get("sources", [])]
    secrets = {source["secret"]["name"] for source in sources if "secret" in source}
    assert secrets == {"relay-database", "relay-keys", "relay-wake"}


def test_network_policy_lets_the_releases_pods_reach_the_replicas(engine: Engine) -> None:
    rendered = engine.render(SLEEP_VALUES | {"service": {"port": 80}})
    policy, ports = get_manifest(rendered, "NetworkPolicy")["spec"], [{"port": 8080}]
    replicas = {"matchLabels": get_manifest(rendered, "Service")["spec"]["selector"]}
    assert {"ports": ports, "to": [{"podSelector": replicas}]} in policy["egress"]
    assert {"ports": ports, "from": [{"podSelector": policy["podSelector"]}]} in policy["ingress"]


def test_network_policy_lets_the_application_reach_the_services_target_port(engine: Engine) -> None:
    rendered = engine.render(SLEEP_VALUES)
    [exposed] = get_manifest(rendered, "Service")["spec"]["ports"]
    [port] = pod_specs(rendered)["Deployment relay"]["containers"][0]["ports"]
    rule, _ = get_manifest(rendered, "NetworkPolicy")["spec"]["ingress"]
    assert (exposed["port"], exposed["targetPort"]) == (8080, port["name"])
    assert rule == {"ports": [{"port": port["containerPort"]}], "from": SLEEP_VALUES["networkPolicy"]["from"]}


@pytest.mark.parametrize(
    ("changed", "flags"),
    [
        ({}, ["--wake=relay:8080"]),
        ({"service": {"enabled": False}}, []),
        ({"config": {"database": SLEEP_VALUES["config"]["database"]}}, []),
    ],
    ids=["with both", "no Service", "no token"],
)
def test_helm_test_gets_the_wake_option_only_with_a_service_and_a_token(
    engine: Engine, changed: dict, flags: list[str]
) -> None:
    pod = pod_specs(engine.render(SLEEP_VALUES | {"test": {"destination": "billing"}} | changed))["Pod relay-deliver"]
    assert pod["containers"][0]["args"][2:] == ["billing", *flags]


async def test_helm_test_passes_in_strict_mode(several, tmp_path: Path) -> None:
    dsn = several("strict")["strict"]
    (tmp_path / "relay.yaml").write_text(json.dumps({"database": {"dsn": dsn}}))
    argv, environment = (
        [sys.executable, CHART / "files/deliver.py", "billing"],
        {"RELAY_CONFIG": f"{tmp_path}/relay.yaml"},
    )
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        await connection.execute("SELECT outbox.set_strict_mode('error')")
        script = await asyncio.create_subprocess_exec(*argv, env=environment)
        await until(connection, "WITH delivered AS (DELETE FROM outbox.job RETURNING 1) SELECT count(*) FROM delivered")
        assert await script.wait() == 0


@pytest.mark.parametrize(("name", "path", "status_code"), [("", "/wake", 202), ("north", "/wake/north", 401)])
async def test_helm_test_sends_a_wake_request_and_continues_if_it_is_rejected(
    database: str, tmp_path: Path, name: str, path: str, status_code: int
) -> None:
    groups = {"database": {"sleep_after_s": 60}, "web": {"wake_token": {"env": "TOKEN"}}}
    if name:
        groups["databases"] = {"named": {name: {"dsn": database}}}
    else:
        groups["database"]["dsn"] = database
    (tmp_path / "relay.yaml").write_text(json.dumps(groups))

    async def deliver(arrival):
        await connection.execute("DELETE FROM outbox.job")
        return await status(status_code)(arrival)

    async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection, Receiver() as replica:
        await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
        replica.responder = deliver
        argv = [sys.executable, CHART / "files/deliver.py", "billing", f"--wake={replica.url().split('/')[2]}"]
        environment = {"RELAY_CONFIG": str(tmp_path / "relay.yaml"), "TOKEN": TOKEN}
        done = await asyncio.to_thread(subprocess.run, argv, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert [(each.path, each.headers["Authorization"]) for each in replica.arrivals] == [(path, f"Bearer {TOKEN}")]
    assert ("failed (401)" in done.stdout) == (status_code == 401)
