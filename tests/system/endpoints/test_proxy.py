"""How replicas, the portal and the commands use `endpoints.proxy`."""

import json
import re

import httpx
import pytest
from aiohttp import web

from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add, insert, numbers, wait_for_status
from tests.support.ports import free_port
from tests.support.proxies.connect import CREDENTIALS, PASSWORD, ConnectProxy
from tests.support.queries import rows, until, value
from tests.support.receiver import Receiver, accept
from tests.system.endpoints.events import EVENTS, SUBSCRIBE

TOKEN = "the-token-of-the-application"
# With these settings, one counted failure would make a job dead, and two would report and disable its endpoint.
STRICT = {"retry": {"max_attempts": 1}, "failing_after_s": 0.001, "disable_after_s": 0.001}


@pytest.fixture
async def proxy(installation):
    async with ConnectProxy() as found:
        installation.environment |= {"PROXY": found.url, "TOKEN": TOKEN}
        yield found
    logged = json.dumps([installation.outputs, *([each.events, each.stray] for each in installation.replicas)])
    assert [each for each in (PASSWORD, CREDENTIALS.decode()) if each in logged] == []


@pytest.fixture
async def section():
    async with Receiver() as site:
        yield {"proxy": {"env": "PROXY"}, "proxy_test_url": site.url("/test")}


async def checked(installation):
    """Returns the level and message of the `relay check` result for the proxy."""
    lines = map(json.loads, (await installation.command("check", "--json")).output.splitlines())
    [found] = [(each["level"], each["sentence"]) for each in lines if each["subject"] == "proxy"]
    return found


@pytest.mark.parametrize("outage", ["refused", "drops"])
async def test_proxy_outage_uses_no_attempts_and_marks_no_endpoint_as_failing(
    installation, connection, receiver, proxy, section, outage
):
    await enable(installation, section | STRICT, log={"level": "debug"})
    await connection.execute(SUBSCRIBE)
    await add(connection, "acme", receiver.url())
    replica = await installation.start()
    await wait_for_status(connection, await insert(connection, "acme", 0), "done")

    await proxy.fail(outage)
    jobs = [await insert(connection, "acme", number, "order-1") for number in (1, 2, 3)]
    await replica.event("proxy_down")
    await proxy.work()

    await wait_for_status(connection, jobs[-1], "done")
    await replica.event("proxy_back")
    assert numbers(receiver.arrivals) == [0, 1, 2, 3]
    assert await rows(connection, "SELECT DISTINCT attempts FROM outbox.job") == [(1,)]
    assert await rows(connection, "SELECT state, failures, failing_since FROM outbox.endpoint") == [("active", 0, None)]
    assert await rows(connection, EVENTS) == await rows(connection, "SELECT job_id FROM outbox.attempt") == []
    assert await replica.stop() == 0


@pytest.mark.long
async def test_proxy_407_is_reported_and_stops_claims_until_the_proxy_works_again(
    installation, connection, receiver, proxy, section
):
    port = free_port()
    await enable(installation, section, web={"port": port})
    for tenant in ("acme", "globex"):
        await add(connection, tenant, receiver.url())
    await proxy.fail(407)
    await insert(connection, "acme")
    replica = await installation.start()
    await replica.event("proxy_down")
    later = await insert(connection, "globex")

    await until(connection, "SELECT bool_or(state ? 'ep.*') FROM outbox.replica")

    line = "endpoints.proxy does not work on 1 replica: it answers CONNECT with status 407; correct the user"
    assert line in " ".join((await installation.command("status")).output.split())
    assert (await checked(installation))[0] == "fault"
    async with httpx.AsyncClient(timeout=60, trust_env=False) as client:
        metrics = (await client.get(f"http://127.0.0.1:{port}/metrics")).text
    assert re.search(r"\nrelay_endpoint_proxy_down\S* 1", metrics)
    assert await value(connection, "SELECT claims FROM outbox.job WHERE id = %s", later) == 0
    await proxy.work()
    await wait_for_status(connection, later, "done")
    assert (await checked(installation))[0] == "ok"


async def test_unreachable_host_behind_the_proxy_counts_as_an_endpoint_failure(
    installation, connection, proxy, section
):
    port = free_port()
    await enable(installation, section | {"retry": {"max_attempts": 1}})
    await add(connection, "acme", f"http://127.0.0.1:{port}/")
    replica, job = await installation.start(), await insert(connection, "acme")
    await wait_for_status(connection, job, "dead")
    assert await value(connection, "SELECT failures FROM outbox.endpoint") == 1

    async with Receiver(port=port):
        done = await installation.command("dead", "redrive", str(job), "--yes")
        assert done.code == 0, done.error
        await wait_for_status(connection, job, "done")

    assert (proxy.asked.count(f"127.0.0.1:{port}"), replica.logged("proxy_down")) == (2, [])


async def test_test_deliveries_from_the_api_portal_and_cli_all_use_the_proxy(
    installation, connection, receiver, proxy, section
):
    api, pages = free_port(), free_port()
    origin = f"http://127.0.0.1:{pages}"
    shown = {"url": origin, "sending_addresses": ["203.0.113.7", "2001:db8::/32"]}
    await enable(installation, section, web={"port": api, "endpoints_token": {"env": "TOKEN"}}, portal=shown)
    name = await add(connection, "acme", receiver.url())
    portal = await installation.spawn("portal", ["portal", "--port", str(pages)])
    await (await installation.start()).event("web_started")
    await portal.event("portal_started")

    async with httpx.AsyncClient(timeout=60, trust_env=False, headers={"Origin": origin}) as client:

        async def call(path):
            url = f"http://127.0.0.1:{api}/admin/api/v1/tenants/acme/{path}"
            return await client.post(url, json={}, headers={"Authorization": f"Bearer {TOKEN}"})

        address, _, token = (await call("portal/link")).json()["url"].partition("#")
        await client.get(address)
        home = origin + (await client.post(address, data={"token": token})).json()["home"]
        assert ">203.0.113.7\n2001:db8::/32<" in (await client.get(home)).text
        page = f"{home.removesuffix('/')}/endpoints/{name}/test"
        form = dict(re.findall(r'type="hidden" name="(.+?)" value="(.+?)"', (await client.get(page)).text))

        async def try_each():
            responses = await call(f"endpoints/{name}/test"), await client.post(page, data=form, follow_redirects=True)
            done = await installation.command("endpoint", "test", name)
            output = " ".join([*(each.text for each in responses), done.output, done.error])
            assert not re.search(rf"(?i)proxy|:{proxy.port}|{PASSWORD}", output)
            return [*(each.status_code for each in responses), done.code]

        assert await try_each() == [200, 200, 0]
        assert proxy.asked.count(f"127.0.0.1:{receiver.port}") == len(receiver.arrivals) == 3
        await proxy.fail("refused")
        assert await try_each() == [503, 503, 5]

    assert "accepts no connection" in (await portal.event("portal_unavailable"))["why"]
    assert (await checked(installation))[0] == "warning"
    del installation.environment["PROXY"]
    assert (await installation.command("endpoint", "test", name)).code != 0
    assert len(receiver.arrivals) == 3


@pytest.mark.long
@pytest.mark.usefixtures("proxy")
async def test_n8n_startup_response_is_retried_through_the_proxy(installation, connection, receiver, section):
    async def start_up(_arrival):
        receiver.responder = accept
        return web.Response(text="n8n is starting up. Please wait")

    receiver.responder = start_up
    await enable(installation, section | {"retry": {"base_s": 0.3}})
    await add(connection, "acme", receiver.url())
    await installation.start()
    await wait_for_status(connection, await insert(connection, "acme", 0), "done")
    assert [arrival.status for arrival in receiver.arrivals] == [200, 204]
