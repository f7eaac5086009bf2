"""Records the public interface of a replica's HTTP server: probes, metrics, and API routes, parameters and keys."""

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

import httpx
from prometheus_client.parser import text_string_to_metric_families

from tests.support.waiting import eventually
from tools.public_api import shapes
from tools.public_api.outbox import DETAIL_JOBS, TOKENS, WAKE_TOKEN, Outbox

API = "/admin/api"
# Each line is a method, a path and an optional body. `<name>` is replaced by the id of the destination mail's job with
# that name.
READS = (
    "GET /v1/status",
    "GET /v1/traffic",
    "GET /v1/dead?limit=1",
    "GET /v1/dead/groups",
    "GET /v1/jobs?key=key-1",
    "GET /v1/jobs?limit=100",
    *(f"GET /v1/jobs/<{job}>" for job in DETAIL_JOBS),
    "GET /v1/dead?limit=none",
    "GET /v1/jobs/999999",
)
CHANGES = (
    'POST /v1/dead/discard {"ids": [<to_discard>], "why": "test", "by": "ada"}',
    'POST /v1/dead/redrive {"ids": [<to_redrive>, <scheduled>]}',
    'POST /v1/jobs/<to_cancel>/cancel {"why": "test"}',
    "POST /v1/jobs/<running>/cancel",
    'POST /v1/jobs/cancel {"ids": [<orphaned>]}',
    'POST /v1/jobs/erase {"ids": [<to_erase>], "why": "test"}',
    'POST /v1/jobs/retry {"ids": [<retrying>]}',
    "GET /v1/jobs/<to_cancel>",
    'POST /v1/destinations/mail/ping {"dry_run": true}',
    "POST /v1/destinations/mail/ping",
    'POST /v1/route {"dry_run": true}',
    'POST /v1/destinations/mail/pause {"dry_run": true}',
    'POST /v1/destinations/mail/pause {"why": "test"}',
    'POST /v1/replays {"destination": "mail", "since": "1h", "why": "test"}',
    "POST /v1/replays/2/stop",
    "POST /v1/destinations/mail/resume",
)
# These requests are sent after the replays have finished.
LAST = ("GET /v1/replays", "GET /v1/replays/2", "GET /v1/operations", "GET /v1/captures")
# The values of these labels are not recorded, because they are specific to the scenario or change with each release.
_FREE_LABELS = frozenset({"destination", "version"})


class Server:
    """Sends requests to the scenario's replica, and turns the responses into baseline entries."""

    def __init__(self, outbox: Outbox, client: httpx.AsyncClient) -> None:
        self._jobs = outbox.jobs["mail"]
        self._client = client

    async def published(self) -> None:
        """Waits until the replica has published its job counts, its metrics sample and its destination states."""

        async def complete() -> bool:
            status = (await self._send("GET /v1/status")).json()
            [search] = [each["status"] for each in status["destinations"] if each["status"]["name"] == "search"]
            blocked = re.search(r'^relay_lanes_blocked\{.*"dead".*\} 1', await self._page(), re.MULTILINE)
            # The backlog's rate of change needs a stored count that is at least 2 s old.
            has_trend = search["outlook"] and search["outlook"]["change_per_s"] is not None
            has_error = search["condition"] and search["condition"]["error"]
            return bool(blocked and search["last_5_min"] and has_error and has_trend)

        await eventually(complete)

    async def request(self, lines: Iterable[str]) -> set[str]:
        """Sends requests in sequence, and returns baseline entries for their statuses and JSON keys."""
        found = set()
        for line in lines:
            response = await self._send(line)
            found.add(f"http {line}: {response.status_code}")
            name = re.sub(r"<\w+>", "ID", " ".join(line.split()[:2]))
            found |= {f"json {name}: {entry}" for entry in shapes.describe_value(response.json())}
        return found

    async def access(self) -> set[str]:
        """Returns baseline entries for the statuses of requests without a token or with only the viewer token."""
        paths = ("/startupz", "/readyz", "/livez", "/metrics", "/admin/login", f"{API}/v1/status")
        found = {f"http GET {path} without a token: {(await self._client.get(path)).status_code}" for path in paths}
        for line in ("GET /v1/status", "GET /v1/status?_=1", "POST /v1/dead/discard"):
            found.add(f"http {line} with the viewer token: {(await self._send(line, 'viewer')).status_code}")
        return found

    async def wake(self) -> set[str]:
        """Returns the statuses of wake requests to a single database."""
        found = set()
        for path, name in (("/wake", "wake"), ("/wake/unknown", "wake"), ("/wake", "admin")):
            headers = {"Authorization": f"Bearer {TOKENS.get(name, WAKE_TOKEN)}"}
            response = await self._client.post(path, headers=headers)
            found.add(f"http POST {path} with the {name} token: {response.status_code}")
        return found

    async def routes(self) -> set[str]:
        """Returns the routes of the OpenAPI document, with their parameters and the fields of their bodies."""
        document = (await self._send("GET /openapi.json")).json()
        return {
            f"route {method.upper()} {path}{fact}"
            for path, item in document["paths"].items()
            for method, operation in item.items()
            for fact in ("", *_inputs(operation, document))
        }

    async def metrics(self) -> set[str]:
        """Returns baseline entries for the Prometheus series, with their types and labels."""
        found = set()
        for family in text_string_to_metric_families(await self._page()):
            for sample in family.samples:
                found.add(f"prometheus {sample.name}: {family.type}")
                for label, value in sample.labels.items():
                    value_of = "" if label in _FREE_LABELS else f": {float(value) if label == 'le' else value}"
                    found.add(f"prometheus {sample.name}: label {label}{value_of}")
        return found

    async def _page(self) -> str:
        return (await self._client.get("/metrics")).text

    async def _send(self, line: str, role: str = "admin") -> httpx.Response:
        method, path, *body = re.sub(r"<(\w+)>", lambda name: str(self._jobs[name[1]]), line).split(maxsplit=2)
        headers = {"Authorization": f"Bearer {TOKENS[role]}"}
        return await self._client.request(method, API + path, json=json.loads(*body) if body else None, headers=headers)


def _inputs(operation: dict[str, Any], document: dict[str, Any]) -> Iterator[str]:
    for place, each in enumerate((shapes.resolve_ref(each, document) for each in operation.get("parameters", ())), 1):
        # Generated clients take the parameters by position, so a new one must be the last.
        yield f": parameter {place:02} {each['name']}"
        yield from (
            f": {each['in']} {entry}" for entry in shapes.describe_schema(each["schema"], document, each["name"])
        )
    # Generated clients also name their methods after the operationId.
    yield f": operation {operation['operationId']}"
    for content in shapes.resolve_ref(operation.get("requestBody", {}), document).get("content", {}).values():
        yield from (f": body {entry}" for entry in shapes.describe_schema(content["schema"], document))
