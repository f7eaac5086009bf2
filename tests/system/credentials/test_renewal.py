"""Credentials in files that other programs renew."""

from pathlib import Path

import pytest

from tests.support.installation import Installation
from tests.support.queries import Connection
from tests.support.receiver import Receiver

ONE = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"


@pytest.mark.long
async def test_secret_files_are_refreshed_even_if_the_config_file_is_invalid(
    installation: Installation, receiver: Receiver, connection: Connection, tmp_path: Path
) -> None:
    token, url = tmp_path / "token", tmp_path / "url"
    token.write_text("first-token\n")
    url.write_text(receiver.url("/first-secret"))
    installation.configure({"shop": {"url": {"file": str(url)}, "auth": {"bearer": {"file": str(token)}}}})
    replica = await installation.start()
    await connection.execute(ONE)
    await receiver.wait_for(1)
    (tmp_path / "relay.yaml").write_text("nonsense: 1")
    token.write_text("second-token\n")
    url.write_text(receiver.url("/second-secret"))
    # The replica notices the changed files without a SIGHUP.
    await replica.event("secrets_renewed", destinations=["shop"])
    await connection.execute(ONE)
    assert [(each.path, each.headers["Authorization"]) for each in await receiver.wait_for(2)] == [
        ("/first-secret", "Bearer first-token"),
        ("/second-secret", "Bearer second-token"),
    ]
    assert len(replica.logged("configuration_refused")) == 1
    assert not any(secret in str(replica.events) for secret in ("-token", "-secret"))
