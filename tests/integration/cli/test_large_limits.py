"""Commands accept a `--limit` that is too large for a PostgreSQL bigint."""

import pytest


@pytest.mark.parametrize(
    "command",
    [
        "job cancel --destination billing --dry-run",
        "job retry --destination billing --dry-run",
        "dead redrive --destination billing --dry-run",
        "dead discard --destination billing --why test --dry-run",
        "replay --destination billing --since 1h --dry-run",
        "replay --destination billing --since 1h --yes",
        "dead list",
        "operations",
    ],
)
async def test_limit_beyond_bigint_is_accepted(relay, connection, insert, command):
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    await insert(status="'done'", holds_lane="false", finished_at="now()", attempts="1", claims="1")
    result = await relay(*command.split(), "--limit", str(10**30))
    assert result.code == 0, result.err
