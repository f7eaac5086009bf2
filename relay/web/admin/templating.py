"""Renders the dashboard's Jinja templates, with autoescaping."""

from functools import partial
from typing import Any

from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from relay import __version__
from relay.endpoints import counts as endpoint_counts
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.multidb.sleep_view import SleepView, visit_times
from relay.operator.bulk.dead_letters import BEHIND_CAP
from relay.operator.jobs.traces import span_search, trace_link
from relay.operator.timeline import wording
from relay.rules.diagnosis.expired_leases import advice_for_error
from relay.rules.state_labels import state_label
from relay.text.counts import format_counts, pluralize
from relay.web.admin import bulk_links, chart, current, formatting
from relay.web.admin.access import Authenticator, Session, has_role
from relay.web.admin.findings import finding_detail, finding_path, split_collapsed
from relay.web.admin.guard import COOKIE, Guard, read_cookie
from relay.web.admin.links import ENDPOINT_COUNT_PATHS, dead_path, entity_path, jobs_path
from relay.web.admin.remedies import advice_parts, remedy_actions, split_waits
from relay.web.admin.service import MAX_BULK_JOBS
from relay.web.multidb.paths import database_path
from relay.web.ui.environment import environment
from relay.web.ui.submission import CURRENT_SUBMISSION, is_result

# app.js sends this header with its automatic page refreshes.
REFRESH_HEADER = "Relay-Refresh"
_TITLES = {
    403: "Not allowed",
    404: "Not found",
    409: "Request rejected",
    429: "Too many attempts",
    503: "Database unavailable",
}


class Templating:
    """Renders dashboard pages. `base` is the dashboard's public path.

    Templates get that path as `root`. The template variable `base` also includes the request's database in
    multi-database mode.
    """

    def __init__(
        self,
        authenticator: Authenticator,
        replica_name: str,
        base: str,
        *,
        has_endpoints: bool = False,
        multidb: bool = False,
        sleep_view: SleepView | None = None,
        trace_url: str | None = None,
    ) -> None:
        self._sleep_view = sleep_view
        self._authenticator = authenticator
        self._base = base
        self._templates = environment("relay.web.admin")
        self._templates.tests["endpoint"] = is_endpoint
        self._templates.filters.update(formatting.FILTERS)
        self._templates.globals.update(
            root=base,
            multidb=multidb,
            database_path=database_path,
            replica_name=replica_name,
            has_endpoints=has_endpoints,
            all_endpoints=ALL_ENDPOINTS,
            is_endpoint=is_endpoint,
            version=__version__,
            behind_cap=BEHIND_CAP,
            max_bulk_jobs=MAX_BULK_JOBS,
            chart=chart,
            jobs_path=jobs_path,
            entity_path=entity_path,
            wording=wording,
            state_label=state_label,
            dead_path=dead_path,
            bulk_command=bulk_links.bulk_command,
            dead_letters_link=bulk_links.dead_letters_link,
            group_filters=bulk_links.group_filters,
            route_link=bulk_links.route_link,
            finding_detail=finding_detail,
            finding_path=finding_path,
            split_collapsed=split_collapsed,
            trace_link=partial(trace_link, trace_url),
            span_search=span_search,
            remedy_actions=remedy_actions,
            split_waits=split_waits,
            advice_parts=advice_parts,
            advice_for_error=advice_for_error,
            endpoint_count_paths=ENDPOINT_COUNT_PATHS,
            endpoint_count_parts=endpoint_counts.summary_parts,
        )

    def page(self, session: Session | None, template: str, status: int = 200, **values: Any) -> HTMLResponse:
        """Renders a template. Only sessions with the admin role see the buttons for write actions."""
        base = self._base + database_path("", current.database_name())
        context = {
            "database": current.database_name(),
            "database_flag": f" --database {current.database_name()}" if current.database_name() else "",
            "base": base,
            "result_url": f"{base}/result" if is_result(status) else None,
            "asleep": visit_times(self._sleep_view, current.database_name()),
            "session": session,
            "may_change": session is not None and has_role(session.role, "admin"),
            "form_token": self._authenticator.form_token(session) if session else "",
        }
        return HTMLResponse(self._templates.get_template(template).render(**context, **values), status)

    def asleep_notice(self, request: Request, session: Session) -> Response | None:
        """Returns a short "asleep" page if this is an automatic refresh and the database is asleep, else None."""
        if REFRESH_HEADER in request.headers and visit_times(self._sleep_view, current.database_name()):
            return self.page(session, "asleep.html")
        return None

    def render_error(self, request: Request, status: int, message: str) -> Response:
        """Returns an error page."""
        session = self._authenticator.read_session(read_cookie(request, COOKIE))
        title = _TITLES.get(status, "Invalid request" if status < 500 else "Internal error")
        submission = CURRENT_SUBMISSION.get()
        return self.page(
            session, "message.html", status, title=title, message=message, submission=submission, code=status
        )

    async def show_result(self, _: Request, session: Session) -> Response:
        """Shows the page on which the browser restores the result of a form."""
        return self.page(session, "ui/result.html")


class Pages(current.DatabaseHandlers):
    """Base class for page handlers that require a login. Each handler receives the browser's session."""

    def __init__(self, guard: Guard, templating: Templating) -> None:
        self._guard = guard
        self._templating = templating


def report_text(report: Any) -> str:
    """Returns a one-line summary of a bulk action's result, or of its dry run."""
    auxiliary = "would be" if report.dry_run else "was" if report.changed == 1 else "were"
    text = f"{pluralize(report.changed, 'job')} {auxiliary} {report.past_tense}"
    if report.destinations:
        text += f" ({format_counts(report.destinations)})"
    if report.marked:
        text += f", {report.marked} of them with Relay-Redrive: true"
    return text + (f", {report.past_expiry} of them past their expiry" if report.past_expiry else "")
