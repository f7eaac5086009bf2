"""Stop points at which an interleaving test can pause the relay's SQL statements.

A gate is inserted into the SQL text at each stop point. It takes an advisory lock on (actor, stop point). While the
test holds that lock, the actor waits and keeps its snapshot and locks.
"""

from collections.abc import Mapping
from dataclasses import dataclass

BARRIER_SQL = b"""
CREATE SCHEMA histories;
-- The function has its own lock timeout, since a paused claim would give up after 100 ms.
CREATE FUNCTION histories.gate(point integer) RETURNS boolean LANGUAGE plpgsql VOLATILE SET lock_timeout = 0 AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(current_setting('histories.actor', true)::integer, point);
    RETURN true;
END
$$;
"""


@dataclass(frozen=True)
class Point:
    """A stop point in a statement. `anchor` is the SQL text to find, and `gated` is its replacement with a gate."""

    name: str
    statement: str
    anchor: str
    gated: str


# OFFSET 0 keeps the planner from evaluating the gate at another point.
STOP_POINTS = (
    Point("claim: after its snapshot", "claim", "WHERE NOT EXISTS (SELECT FROM outbox.destination",
          "WHERE {gate} AND NOT EXISTS (SELECT FROM outbox.destination"),
    Point("claim: due rows locked", "claim", "FROM lane l\n", "FROM (SELECT * FROM lane WHERE {gate} OFFSET 0) l\n"),
    Point("claim: holder found", "claim", "FROM holder h\n", "FROM (SELECT * FROM holder WHERE {gate} OFFSET 0) h\n"),
    Point("claim: holders locked", "claim", "attempts = j.attempts + 1\n      FROM batch b\n",
          "attempts = j.attempts + 1\n      FROM (SELECT * FROM batch WHERE {gate} OFFSET 0) b\n"),
    Point("claim: holders started", "claim", "FROM batch b\n     WHERE j.id = ANY (b.block_ids)",
          "FROM (SELECT * FROM batch WHERE {gate} OFFSET 0) b\n     WHERE j.id = ANY (b.block_ids)"),
    Point("short claim: after its snapshot", "claim_fast", "WHERE (SELECT p.paused_at",
          "WHERE {gate} AND (SELECT p.paused_at"),
    Point("short claim: due rows locked", "claim_fast", "SELECT p.ids FROM picked p",
          "SELECT p.ids FROM picked p WHERE {gate}"),
    Point("bringing along: page read", "expedite_retries", "FROM reached r\n",
          "FROM (SELECT * FROM reached WHERE {gate} OFFSET 0) r\n"),
    Point("bringing along: retries due", "expedite_retries", "AS jobs FROM moved)",
          "AS jobs FROM moved WHERE {gate})"),
    Point("settle: outcome written", "settle", "SELECT s.ordinal FROM settled s\n",
          "SELECT s.ordinal FROM settled s WHERE {gate}\n"),
    Point("settle: delivery written", "settle_done", "RETURNING r.ordinal",
          "RETURNING CASE WHEN {gate} THEN r.ordinal END AS ordinal"),
    Point("reclaim: expired jobs locked", "reclaim", "FROM expired e\n",
          "FROM (SELECT * FROM expired WHERE {gate} OFFSET 0) e\n"),
    Point("second statement: after its snapshot", "settle_lanes", "AS chain) l\n", "AS chain WHERE {gate}) l\n"),
    Point("second statement: next holder found", "settle_lanes", "AS id,\n               l.chain AND",
          "AS id,\n               {gate} AND l.chain AND"),
    Point("operator: lane locked", "lock_lanes", "locked.id IS NOT NULL AS locked",
          "CASE WHEN {gate} THEN locked.id IS NOT NULL END AS locked"),
    Point("discard: job ended", "discard", "AS was FROM discarded d JOIN found f ON f.id = d.id",
          "AS was FROM discarded d JOIN found f ON f.id = d.id WHERE {gate}"),
    Point("redrive: job due", "redrive", "NOT f.holds_lane AS reenters_lane",
          "NOT f.holds_lane AS reenters_lane, {gate} AS gate"),
    Point("retention: dead job deleted", "prune_dead", "RETURNING j.destination",
          "RETURNING CASE WHEN {gate} THEN j.destination END"),
    Point("dead job gives up its lane", "skip_dead_holders", "RETURNING j.destination",
          "RETURNING CASE WHEN {gate} THEN j.destination END"),
    Point("rule: claimed job discarded", "settle_discarded", "RETURNING d.ordinal,",
          "RETURNING CASE WHEN {gate} THEN d.ordinal END AS ordinal,"),
    Point("rule: looked ahead", "look_ahead", " ORDER BY l.ordinal", " WHERE {gate} ORDER BY l.ordinal"),
    Point("rule: lanes scanned", "scan_lanes", "FROM judged j\n",
          "FROM (SELECT * FROM judged WHERE {gate} OFFSET 0) j\n"),
    Point("rule: waiting jobs discarded", "discard_waiting", "RETURNING j.id,",
          "RETURNING CASE WHEN {gate} THEN j.id END AS id,"),
)  # fmt: skip


def stop_points(*statements: str) -> list[int]:
    """Returns the numbers of the stop points in these statements."""
    return [number for number, point in enumerate(STOP_POINTS) if point.statement in statements]


def insert_barriers(statements: Mapping[str, bytes]) -> dict[str, bytes]:
    """Returns the statements that have stop points, with the gates inserted.

    Raises ValueError unless each anchor occurs exactly once in its file. Update the anchor if the file has changed.
    """
    texts = {point.statement: statements[point.statement].decode() for point in STOP_POINTS}
    for number, point in enumerate(STOP_POINTS):
        text = texts[point.statement]
        if text.count(point.anchor) != 1:
            raise ValueError(
                f"{point.statement}.sql has {point.anchor!r} {text.count(point.anchor)} times instead of once; "
                f"change the anchor of {point.name!r} in {__name__}"
            )
        texts[point.statement] = text.replace(point.anchor, point.gated.format(gate=f"histories.gate({number})"))
    return {name: text.encode() for name, text in texts.items()}
