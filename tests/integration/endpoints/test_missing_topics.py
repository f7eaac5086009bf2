"""`endpoint_topics_missing` is reported when a configured topic is missing from the catalog for longer than a rollout.

The finding is based only on the topics that running replicas report as missing.
"""

from dataclasses import replace

import pytest

from relay.operator.endpoints.catalog import sync_catalog
from relay.operator.findings.diagnosis import diagnose
from relay.operator.findings.facts import ExpectedConfig
from tests.support.endpoints.policy import POLICY, policy

REPLICA = """
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state)
VALUES ('one', '1', now(), now() - %s * interval '1 s', '{}', jsonb_build_object(
    '(replica)', jsonb_build_object('missing_topics', jsonb_build_object('parcel.sent', %s::integer))))
"""
REMOVAL = """
UPDATE outbox.endpoint_setting SET topics_removed_at = jsonb_build_object('parcel.sent', now() - %s * interval '1 s')
"""


@pytest.mark.parametrize(
    ("replica", "removed_s", "reported"),
    [
        pytest.param((0, 0), 700, True, id="removed before a restart"),
        pytest.param((0, 60), 60, False, id="removed by a rollout"),
        pytest.param((0, 700), None, True, id="never synced"),
        pytest.param((0, 60), None, False, id="about to be synced"),
        pytest.param((300, 700), 1_000, False, id="only the reader has the topic"),
    ],
)
async def test_missing_topic_is_reported_only_after_the_grace_period(
    connections, connection, replica, removed_s, reported
):
    await connection.execute(REPLICA, replica)
    if removed_s is not None:
        await connection.execute(REMOVAL, [removed_s])
    status = await diagnose(connections, ExpectedConfig({}, 0, endpoint_topics=["parcel.sent"]))
    assert any(each.code == "endpoint_topics_missing" for each in status.findings) == reported


@pytest.mark.parametrize(
    "other",
    [policy(topics={"order.paid": {"description": "Paid"}}), replace(POLICY, enabled=False)],
    ids=["removed", "disabled"],
)
async def test_sync_stores_when_it_stopped_routing_a_topic(connections, empty_log, other):
    await sync_catalog(connections, other, generation=1, actor="other", drop=["invoice.sent"])
    await empty_log()
    [topic] = await connections.fetch("finding_catalog", {"topics": ["invoice.sent"]})
    assert topic.since is not None
