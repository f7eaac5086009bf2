"""Builds links and search terms for finding a job's spans in a trace viewer."""

import re

# W3C Trace Context, section 3.2.2.3.
_TRACE_ID = re.compile(r"(?!0{32})[0-9a-f]{32}")


def trace_link(template: str | None, trace_id: str) -> str | None:
    """Fills the `tracing.url` template with a trace id. Returns None if there is no template or the id is invalid."""
    if template is None or not _TRACE_ID.fullmatch(trace_id):
        return None
    # `str.format` would fail on the braces in a URL that contains a JSON query.
    return template.replace("{trace_id}", trace_id)


def span_search(job_id: int, database: str) -> str:
    """Returns span attributes to search for, which are needed because a successful attempt's trace id is not stored."""
    return f"messaging.message.id={job_id}" + (f" outbox.database={database}" if database else "")
