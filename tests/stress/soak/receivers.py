"""The soak test's receivers. Billing, search and the tenant endpoints each have a gunicorn behind an nginx with TLS."""

import base64
import contextlib
import hashlib
import json
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import standardwebhooks
import trustme

from tests.stress.soak.guarantees import Request
from tests.stress.soak.phases import BILLING, SEARCH, TENANTS
from tests.support.gunicorn import run_gunicorn
from tests.support.nginx import nginx
from tests.support.ports import free_port

_CUSTOMERS = "customers"
SECRETS = {
    name: "whsec_" + base64.b64encode(hashlib.sha256(name.encode()).digest()).decode()
    for name in (BILLING, SEARCH, *TENANTS)
}


class Receivers:
    """Starts and controls the receivers, which keep their files in `folder`."""

    def __init__(self, folder: Path) -> None:
        self.ca_file = folder / "ca.pem"
        self._folder = folder
        self._origins: dict[str, str] = {}
        self._billing = contextlib.AsyncExitStack()
        self._billing_port = free_port()

    def url(self, receiver: str) -> str:
        """Returns the URL at which a destination or tenant receives its jobs."""
        return f"{self._origins[_CUSTOMERS if receiver in TENANTS else receiver]}/relay/{receiver}"

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Runs all receivers while the context is open."""
        folder, authority = self._folder, trustme.CA()
        folder.mkdir()
        shutil.copy(Path(__file__).with_name("webhook.py"), folder)
        (folder / "standardwebhooks").symlink_to(standardwebhooks.__path__[0])
        (folder / "receivers.json").write_text(json.dumps(SECRETS))
        authority.cert_pem.write_to_path(self.ca_file)
        authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(folder / "server.pem")
        async with self._billing, contextlib.AsyncExitStack() as stack:
            await self.start_billing()
            ports = {BILLING: self._billing_port}
            for name in (SEARCH, _CUSTOMERS):
                ports[name] = await stack.enter_async_context(run_gunicorn(folder, "webhook"))
            for name, port in ports.items():
                (folder / name).mkdir()
                location = f"proxy_set_header X-Queued $msec; proxy_pass http://127.0.0.1:{port};"
                proxy = nginx(folder / name, location, certificate=folder / "server.pem")
                self._origins[name] = await stack.enter_async_context(proxy)
            yield

    async def start_billing(self) -> None:
        """Starts the billing receiver's gunicorn."""
        await self._billing.enter_async_context(run_gunicorn(self._folder, "webhook", self._billing_port))

    async def stop_billing(self) -> None:
        """Stops the billing receiver's gunicorn, so that its nginx returns 502."""
        await self._billing.aclose()

    def fail_topic(self, topic: str) -> None:
        """Makes billing return 500 for this topic from now on. An empty topic ends the failures."""
        (self._folder / "bad-topic").write_text(topic)

    def requests(self) -> list[Request]:
        """Returns all requests that the receivers responded to."""
        with (self._folder / "requests.jsonl").open() as lines:
            return [Request(**json.loads(each)) for each in lines]
