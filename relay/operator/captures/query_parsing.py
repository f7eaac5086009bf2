"""Has PostgreSQL parse a declared query, as the user who will run it."""

import json

from relay.captures.query_validation import Function, ParsedQuery, Relation
from relay.captures.steps import Obstacle, ObstacleKind
from relay.database.connection.pool import Database
from relay.text.messages import Advice

# The errors that can end without a change to the configuration, by SQLSTATE.
_TRANSIENT_ERRORS: dict[str, tuple[ObstacleKind, str]] = {
    "42P01": ("missing_table", "correct the query, or run `relay sync` after the table is created"),
    "42703": ("missing_column", "correct the query, or run `relay sync` after the column is added"),
    "55P03": ("busy", "a migration has locked one of its tables; run `relay sync` after the migration"),
}


async def parse_query(owner: Database, query: str) -> ParsedQuery | Obstacle:
    """Returns the query's catalog facts, or the error that PostgreSQL reports for it. Reads no rows."""
    *_, [row] = await owner.transact(
        ("query_parse_target", {"query": query}), ("query_parse", {}), ("query_parsed", {})
    )
    parsed = json.loads(row.parsed)
    if "error" in parsed:
        kind, remedy = _TRANSIENT_ERRORS.get(parsed["sqlstate"], ("rejected", "correct it, and run `relay sync` again"))
        return Obstacle(kind, Advice(f"the query fails ({' '.join(parsed['error'].split())})", remedy))
    relations = {each["id"]: Relation(**each) for each in json.loads(row.relations)}
    functions = {each["id"]: Function(**each) for each in json.loads(row.functions)}
    return ParsedQuery(**parsed, relations=relations, functions=functions)
