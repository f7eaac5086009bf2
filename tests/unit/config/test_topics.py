"""A destination can subscribe to every topic that a job can have."""

import re
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from relay.config import warnings
from relay.config.value_types import VALID_TOPIC_PATTERN
from tests.support.config_loading import Load, LoadErrors
from tests.support.queries import Connection

EXPECTED = (
    "expected a topic (1 to 255 characters from A-Z a-z 0-9 _ . : / -, beginning with a letter, digit or _), "
    "prefix.* or *"
)
CHARACTERS = "azAZ09_.:/-* ,@é\n"


@pytest.mark.parametrize("topic", ["*", "order.paid", "order.*", "order.paid.*", "Order/1:a-b_", "a" * 255, "a.", "_"])
def test_exact_prefix_and_wildcard_topics_are_accepted(loaded: Load, topic: str) -> None:
    settings = loaded(f"destinations: {{a: {{url: 'https://a.example', signed: false, topics: ['{topic}']}}}}")
    assert settings.resolved_destinations()[0].topics == (topic,)


@pytest.mark.parametrize("topic", ["order paid", "order*", "*.paid", "a.*.b", ".*", "", "a" * 256])
def test_malformed_topic_is_rejected(refused: LoadErrors, topic: str) -> None:
    [line] = refused(f"destinations: {{a: {{url: 'https://a.example', signed: false, topics: ['{topic}']}}}}")
    assert line.startswith("relay.yaml:1: destinations.a.topics[0]: ")
    assert line.endswith(EXPECTED)


_topics = st.one_of(
    st.text(CHARACTERS, max_size=6),
    st.sampled_from([f"{'a' * length}{end}" for length in (252, 253, 254, 255, 256) for end in ("", ".*", ".", "*")]),
    st.sampled_from([f"a{chr(code)}b" for code in range(1, 0x250)] + [chr(code) for code in range(1, 0x250)]),
)


async def test_topic_validation_matches_the_database_trigger(connection: Connection) -> None:
    drawn: set[str] = {"*", ".*", "a.*", "a*", ""}

    @given(_topics)
    def draw(topic: str) -> None:
        drawn.add(topic)

    draw()
    cursor = await connection.execute(
        """
        WITH rule AS (
            SELECT substring(prosrc FROM 'NEW.topic !~ ''([^'']+)''') AS pattern,
                   substring(prosrc FROM 'NEW.topic[)] > ([0-9]+)')::integer AS longest
              FROM pg_proc WHERE oid = 'outbox.route'::regproc)
        SELECT t, t = '*' OR (topic ~ pattern AND octet_length(topic) <= longest)
          FROM rule, unnest(%s::text[]) AS t, regexp_replace(t, '[.][*]$', '.') AS topic
        """,
        [sorted(drawn)],
    )
    table: dict[str, Any] = dict(await cursor.fetchall())
    assert len(table) > 50
    assert {topic: bool(re.fullmatch(VALID_TOPIC_PATTERN, topic)) for topic in table} == table


@pytest.mark.parametrize("topic", ["заказ.paid", "order,paid", ".x", "order\u200b.paid"])
def test_topic_that_can_never_match_a_job_warns(loaded: Load, topic):
    text = "destinations:\n  a:\n    url: https://a.example\n    signed: false\n    "
    settings = loaded(f"{text}topics: ['{topic}', order.paid]")
    assert "order.paid" in settings.resolved_destinations()[0].topics
    [warning] = warnings(settings)
    assert warning.startswith(f"destinations.a.topics: {topic!r} matches no job")
