"""A replica's behavior during an outage of the OAuth 2.0 identity provider."""

import re

from tests.support import oracle
from tests.support.installation import Installation
from tests.support.oauth_provider import ID, OAuthProvider
from tests.support.oauth_provider import SECRET as CLIENT_SECRET
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Receiver, status

INSERT = """
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', 'shop', 'entity-' || n %% 20, '{}' FROM generate_series(1, %s) n
"""


async def test_identity_provider_outage_does_not_use_up_attempts(
    installation: Installation, receiver: Receiver, connection: Connection
) -> None:
    installation.heartbeat_s = 0.5
    provider = OAuthProvider()
    receiver.responder = provider.protect
    async with Receiver(status(503)) as identity:
        installation.environment["CLIENT_SECRET"] = CLIENT_SECRET
        client = {"token_url": identity.url("/token"), "client_id": ID, "client_secret": {"env": "CLIENT_SECRET"}}
        installation.configure({"shop": {"url": receiver.url(), "auth": {"oauth2": client}}})
        await connection.execute(INSERT, [100])
        replica = await installation.start()
        why = f"no access token from 127.0.0.1:{identity.port}: status 503"
        await replica.event("breaker_opened", destination="shop", why=why)
        # The circuit breaker opens immediately, instead of after 10 failures.
        assert len(identity.arrivals) <= 3
        await until(connection, "SELECT count(*) = 0 FROM outbox.job WHERE status = 'running'")
        # A probe may be running by now.
        assert await rows(connection, "SELECT max(attempts) FROM outbox.job WHERE status <> 'running'") == [(0,)]
        assert await rows(connection, "SELECT DISTINCT error_class, detail FROM outbox.attempt") == [("token", why)]
        await until(connection, "SELECT count(*) > 0 FROM outbox.replica WHERE state #> '{shop,breaker}' IS NOT NULL")
        shown = await installation.command("status", "--details")
        assert re.search(rf"^shop .* token: {re.escape(why)}$", shown.output, re.MULTILINE)
        assert receiver.arrivals == []
        identity.responder = provider.respond
        await until(connection, "SELECT count(*) = 100 FROM outbox.job WHERE status = 'done'")
        assert await rows(connection, "SELECT DISTINCT attempts FROM outbox.job") == [(1,)]
        await replica.event("breaker_closed", destination="shop")
    assert oracle.find_violations(oracle.from_arrivals(receiver.arrivals), range(1, 101)) == []
