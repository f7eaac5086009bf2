"""Cluster test steps for the examples in docs/deploy/chart-examples.md that need no other software in the cluster."""

import contextlib
import copy
import re
import secrets
from collections.abc import AsyncIterator
from typing import Any

import httpx

from relay import __version__
from tests.release.cluster import page
from tests.release.cluster.helm_release import HelmRelease
from tests.release.cluster.terminal import until
from tests.release.image.archive import REPOSITORY
from tests.support.telemetry.collector import Collector

#: Stands in for the images of the examples' init containers, which cannot be pulled here.
IMAGE = f"{REPOSITORY}:{__version__}"
PROXY = """
import asyncio, os, signal, sys
async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()
async def forward(reader, writer):
    answers, requests = await asyncio.open_connection(*sys.argv[1:3])
    await asyncio.gather(copy(reader, requests), copy(answers, writer), return_exceptions=True)
async def main():
    await (await asyncio.start_server(forward, "127.0.0.1", 5432)).serve_forever()
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
asyncio.run(main())
"""
TRACED = (
    "INSERT INTO outbox.job (topic, payload, traceparent) VALUES ('order.paid', '{{}}', '00-{}-00f067aa0ba902b7-01')"
)


async def dashboard_metrics_and_trace(release: HelmRelease) -> None:
    token, trace = secrets.token_hex(24), secrets.token_hex(16)
    await release.kubectl(f"create secret generic relay-admin --from-literal=token={token}")
    async with Collector(host=release.receiver.host) as collector:
        [endpoint] = page.values("values monitoring")["extraEnv"]
        # Sample only the jobs that have a trace context from their producer.
        sampler = {"name": "OTEL_TRACES_SAMPLER", "value": "parentbased_always_off"}
        variables = [endpoint | {"value": collector.endpoint}, sampler]
        async with upgraded(release, {"config": page.values("values admin")["config"], "extraEnv": variables}):
            await release.query(TRACED.format(trace))
            await until(lambda: collector.named("deliver billing"), "a span of the job")
            assert [link.trace_id for span in collector.named("deliver billing") for link in span.links] == [trace]

    # Request the metrics through the API server's proxy, which picks one of the Service's pods.
    metrics = await release.kubectl(
        f"get --raw /api/v1/namespaces/{release.terminal.namespace}/services/relay:web/proxy/metrics"
    )
    assert re.search(r'^relay_\w+\{.*destination="billing"', metrics, re.MULTILINE), metrics

    command = page.command("port-forward", page.EXAMPLES).replace(" 8080", " :8080")  # any free local port
    async with release.terminal.started(command) as forward:
        assert forward.stdout is not None
        line = (await forward.stdout.readline()).decode()
        address = re.search(r"127\.0\.0\.1:\d+", line)
        assert address, line
        async with httpx.AsyncClient(base_url=f"http://{address[0]}", trust_env=False, timeout=60) as browser:
            form = await browser.get("/admin/", follow_redirects=True)
            hidden = dict(re.findall(r'type="hidden" name="(\w+)" value="(.*?)"', form.text))
            browser.headers["Origin"] = f"http://{address[0]}"
            overview = await browser.post("/admin/login", data=hidden | {"token": token}, follow_redirects=True)
    assert (overview.status_code, overview.url.path) == (200, "/admin/"), overview.text
    assert "billing" in overview.text


async def sidecar(release: HelmRelease) -> None:
    """The replicas and the Jobs reach the database through a sidecar proxy in their pod."""
    [proxy] = page.values("values sidecar")["initContainers"]
    proxy |= {
        "image": IMAGE,
        "command": ["python", "-c", PROXY],
        "args": [release.database.host, str(release.database.port)],
    }
    listens = ["python", "-c", "import socket; socket.create_connection(('127.0.0.1', 5432))"]
    proxy["startupProbe"] = {
        "exec": {"command": listens},
        "periodSeconds": 1,
        "timeoutSeconds": 60,
        "failureThreshold": 60,
    }
    await release.kubectl("create secret generic relay-proxy --from-literal=dsn=postgresql://relay:two@127.0.0.1/app")
    async with upgraded(release, {"database": {"existingSecret": "relay-proxy"}, "initContainers": [proxy]}):
        await release.type("helm test")


@contextlib.asynccontextmanager
async def upgraded(release: HelmRelease, values: dict[str, Any]) -> AsyncIterator[None]:
    """Upgrades with `values` added to the release's values. Upgrades after the context exits no longer use them."""
    before = copy.deepcopy(release.values)
    release.values |= values
    await release.upgrade()
    await release.traffic.caught_up()
    yield
    release.values = before
