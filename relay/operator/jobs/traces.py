"""Leads a person from a job to its spans in a trace viewer."""

import re

# W3C Trace Context, section 3.2.2.3.
_TRACE_ID = re.compile(r"(?!0{32})[0-9a-f]{32}")


def trace_link(template: str | None, trace_id: str) -> str | None:
    """Returns the address of a trace by the template in `tracing.url`; None without one, or if the id is invalid."""
    if template is None or not _TRACE_ID.fullmatch(trace_id):
        return None
    # `format` would fail for a viewer that takes its query as JSON.
    return template.replace("{trace_id}", trace_id)


def span_search(job_id: int, database: str) -> str:
    """Returns the attributes that find a job's spans, since the trace id of a successful attempt is not stored."""
    return f"messaging.message.id={job_id}" + (f" outbox.database={database}" if database else "")
