"""The example in docs/produce/portal.md. Without an ingress controller, requests go to the Ingress's backend."""

import contextlib
import re
import secrets
from collections.abc import AsyncIterator

import httpx

from tests.release.cluster import page
from tests.release.cluster.helm_release import HelmRelease
from tests.release.cluster.steps.examples import upgraded
from tests.release.cluster.terminal import CLUSTER_TIMEOUT_S


async def portal_beside_the_replicas(release: HelmRelease) -> None:
    token, key = secrets.token_hex(24), secrets.token_hex(32)
    await release.kubectl(
        f"create secret generic relay-endpoints --from-literal=token={token} --from-literal=key={key}"
    )
    await release.query("CREATE ROLE outbox_endpoints NOLOGIN")  # the schema's owner may not create roles
    example = page.values("values portal", "docs/produce/portal.md")
    async with upgraded(release, {"config": example["config"], "portal": example["portal"]}):
        await release.kubectl(f"rollout status deploy/relay-portal --timeout={CLUSTER_TIMEOUT_S}s")
        [rule] = (await release.terminal.get("ingress/relay-portal"))["spec"]["rules"]
        [path] = rule["http"]["paths"]
        base, backend = path["path"], path["backend"]["service"]
        async with (
            _forwarded(release, "relay", "web") as api,
            _forwarded(release, backend["name"], backend["port"]["name"]) as portal,
        ):
            bearer = {"Authorization": f"Bearer {token}"}
            link = (await api.post("/admin/api/v1/tenants/acme/portal/link", headers=bearer)).json()["url"]
            address, _, fragment = link.partition("#")
            assert address == f"https://{rule['host']}{base}/open", address

            # httpx does not send Secure cookies over plain HTTP, so pass the cookies manually.
            browser = {"Origin": f"https://{rule['host']}", "Cookie": "portal_probe=1"}
            opened = await portal.post(f"{base}/open", data={"token": fragment}, headers=browser)
            cookie = {"Cookie": opened.headers["set-cookie"].partition(";")[0]}
            topics = await portal.get(opened.json()["home"] + "topics", headers=cookie)
            assert "An order was paid." in topics.text, topics.text

            for other in ("/metrics", "/admin/api/v1/topics"):
                assert (await api.get(other, headers=bearer)).status_code == 200, other
                for prefix in ("", base):
                    assert (await portal.get(prefix + other, headers=bearer)).status_code == 404, prefix + other


@contextlib.asynccontextmanager
async def _forwarded(release: HelmRelease, service: str, port: str) -> AsyncIterator[httpx.AsyncClient]:
    """Yields an HTTP client for a Service's port, forwarded through a free local port."""
    async with release.terminal.started(
        f"kubectl --namespace outbox port-forward service/{service} :{port}"
    ) as forward:
        assert forward.stdout is not None
        line = (await forward.stdout.readline()).decode()
        address = re.search(r"127\.0\.0\.1:\d+", line)
        assert address, line
        async with httpx.AsyncClient(base_url=f"http://{address[0]}", trust_env=False, timeout=60) as client:
            yield client
