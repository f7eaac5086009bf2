"""The dashboard of a running replica."""

from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver
from tests.support.web import server as web
from tests.support.web.dashboard import TOKENS, log_in

WAKE = "the-token-that-only-wakes"


async def test_running_replica_reports_its_deliveries_and_breaker_states(
    installation: Installation, connection: Connection
) -> None:
    port = free_port()
    installation.environment |= {"ADMIN": TOKENS["admin"], "VIEWER": TOKENS["viewer"]}
    async with Receiver() as receiver:
        installation.configure(
            {"billing": {"url": receiver.url()}, "closed": {"url": "http://127.0.0.1:9/"}},
            web={
                "port": port,
                "admin_path": "/relay/",
                "admin_token": {"env": "ADMIN"},
                "viewer_token": {"env": "VIEWER"},
            },
        )
        assert (await installation.command("sync")).code == 0
        await connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload)"
            " SELECT name, 'a', '{}' FROM unnest('{billing,closed}'::text[]) name, generate_series(1, 20)"
        )
        replica = await installation.start()
        started = await replica.event("replica_started")
        await until(connection, "SELECT count(*) = 20 FROM outbox.job WHERE status = 'done'")
        await until(connection, "SELECT count(*) >= 10 FROM outbox.attempt")
        await until(connection, "SELECT state -> 'closed' ? 'breaker' FROM outbox.replica")
        headers = {"Authorization": f"Bearer {TOKENS['viewer']}"}
        async with web.client(f"http://127.0.0.1:{port}/admin/api/v1", **headers) as program:
            status = (await program.get("/status")).json()
            login = (await program.get(f"http://127.0.0.1:{port}/relay/")).headers["location"]
    destinations = {each["status"]["name"]: each for each in status["destinations"]}
    assert login == "/relay/login?next=%2Frelay%2F"
    assert status["here"] == started["replica"]
    assert destinations["billing"]["status"]["condition"]["breaker"] == "closed"
    assert destinations["closed"]["status"]["condition"]["breaker"] in {"open", "half_open"}
    assert await replica.stop() == 0
    # At shutdown, the replica records the deliveries made since the last sample.
    cursor = await connection.execute("SELECT sum(delivered) FROM outbox.traffic WHERE step = 'hour'")
    assert await cursor.fetchone() == (20,)


async def test_dashboard_is_disabled_without_a_token(installation: Installation) -> None:
    port = free_port()
    installation.configure({}, web={"port": port})
    replica = await installation.start()
    async with web.client(f"http://127.0.0.1:{port}") as anonymous:
        for path in ("/admin/", "/admin/login", "/admin/api/v1/status", "/admin/static/app.css"):
            assert (await anonymous.get(path)).status_code == 404
    assert await replica.stop() == 0


async def test_wake_token_alone_does_not_enable_the_dashboard(installation: Installation) -> None:
    port = free_port()
    installation.environment |= {"RELAY_WEB_WAKE_TOKEN": WAKE}
    installation.configure({}, web={"port": port})
    replica = await installation.start()
    async with web.client(f"http://127.0.0.1:{port}", **bearer(WAKE)) as application:
        for path in ("/admin/", "/admin/login", "/admin/api/v1/status"):
            assert (await application.get(path)).status_code == 404
        assert (await application.post("/wake", headers=bearer("wrong"))).status_code == 401
    assert await replica.stop() == 0


async def test_wake_token_and_role_tokens_are_not_interchangeable(installation: Installation) -> None:
    port = free_port()
    others = {role: f"the-token-of-the-role-{role}" for role in ("admin", "viewer", "endpoints")}
    installation.environment |= {f"RELAY_WEB_{name.upper()}_TOKEN": each for name, each in others.items()}
    installation.environment |= {"RELAY_WEB_WAKE_TOKEN": WAKE}
    installation.configure({}, web={"port": port})
    replica = await installation.start()
    origin = f"http://127.0.0.1:{port}"
    async with web.client(origin, Origin=origin) as client:
        for token in others.values():
            assert (await client.post("/wake", headers=bearer(token))).status_code == 401
        assert (await client.get("/admin/api/v1/status", headers=bearer(others["viewer"]))).status_code == 200
        assert (await client.get("/admin/api/v1/status", headers=bearer(WAKE))).status_code == 401
        assert (await log_in(client, WAKE)).status_code == 403
        assert (await log_in(client, others["viewer"])).status_code == 303
    assert await replica.stop() == 0


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}
