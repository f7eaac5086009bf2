"""Operators may delete the audit log's rows, so only the listed statements and functions may read them.

State that a decision depends on belongs in schema/operation_state.sql. Tests of such a decision use `empty_log`.
"""

import re

from relay.database.statements import SQL
from tests.support.queries import rows

_READ = re.compile(r"(?<!INTO )\boutbox\.operation\b")
_FUNCTIONS = "SELECT proname, pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace"

DISPLAY_HISTORY = {"operations", "show", "tenant_jobs_by_id", "timeline_operations", "timeline_pauses"}
AVOID_THE_LOGS_IDS = {"advance_ids", "sequences"}
DETECT_CHANGES = {"visit", "visit_work", "watermark_epoch"}
SET_UP_THE_TABLE = {"grants", "trigger_modes"}


async def test_only_the_listed_statements_and_functions_read_the_audit_log(connection):
    sources = [(name, text.decode()) for name, text in SQL.items()] + await rows(connection, _FUNCTIONS)
    readers = {name for name, text in sources if _READ.search(re.sub(r"--.*", "", text))}
    assert readers == DISPLAY_HISTORY | AVOID_THE_LOGS_IDS | DETECT_CHANGES | SET_UP_THE_TABLE
