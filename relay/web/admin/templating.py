"""Renders the dashboard's templates with jinja2, which escapes every value."""

from functools import partial
from typing import Any

from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from relay import __version__
from relay.databases.sleep_view import SleepView, asleep
from relay.endpoints import counts as endpoint_counts
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.operator.bulk.dead_letters import BEHIND_CAP
from relay.operator.jobs.traces import span_search, trace_link
from relay.operator.story import wording
from relay.rules.diagnosis.expired_leases import advice_for_error
from relay.rules.state_labels import state_label
from relay.text.counts import by_name, counted
from relay.web.admin import bulk_links, chart, current, formatting
from relay.web.admin.access import Access, Session, may
from relay.web.admin.findings import finding_detail, finding_path, shown_and_folded
from relay.web.admin.guard import FORM_TOKEN, Guard, session_cookie
from relay.web.admin.links import CENSUS_PATHS, dead_path, entity_path, jobs_path
from relay.web.admin.remedies import actions, advice_parts
from relay.web.admin.service import MOST_AT_ONCE, OPERATIONS
from relay.web.databases.paths import in_database
from relay.web.ui.environment import environment

# The script sends this header when it refreshes a page.
REFRESH = "Relay-Refresh"
_TITLES = {
    403: "Not allowed",
    404: "Not found",
    409: "Request rejected",
    429: "Too many attempts",
    503: "Database unavailable",
}


class Templating:
    """Renders templates; `here` is the name of this replica, and `base` the path of the dashboard.

    In a template, `root` is that path, and `base` also names the request's database, if there are several.
    """

    def __init__(
        self,
        access: Access,
        here: str,
        base: str,
        *,
        has_endpoints: bool = False,
        several: bool = False,
        sleeper: SleepView | None = None,
        trace_url: str | None = None,
    ) -> None:
        self._sleeper = sleeper
        self._access = access
        self._base = base
        self._templates = environment("relay.web.admin")
        self._templates.tests["endpoint"] = is_endpoint
        self._templates.filters.update(formatting.FILTERS)
        self._templates.globals.update(
            root=base,
            several=several,
            in_database=in_database,
            here=here,
            has_endpoints=has_endpoints,
            all_endpoints=ALL_ENDPOINTS,
            is_endpoint=is_endpoint,
            version=__version__,
            form_token_name=FORM_TOKEN,
            behind_cap=BEHIND_CAP,
            most_at_once=MOST_AT_ONCE,
            most_operations=OPERATIONS,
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
            shown_and_folded=shown_and_folded,
            trace_link=partial(trace_link, trace_url),
            span_search=span_search,
            actions=actions,
            advice_parts=advice_parts,
            advice_for_error=advice_for_error,
            census_paths=CENSUS_PATHS,
            census_parts=endpoint_counts.parts,
        )

    def page(self, session: Session | None, template: str, status: int = 200, **values: Any) -> HTMLResponse:
        """Returns a page. Only sessions with the admin role see buttons that change something."""
        known = {
            "database": current.database(),
            "on_database": f" --database {current.database()}" if current.database() else "",
            "base": self._base + in_database("", current.database()),
            "asleep": asleep(self._sleeper, current.database()),
            "session": session,
            "may_change": session is not None and may(session.role, "admin"),
            "form_token": self._access.form_token(session) if session else "",
        }
        return HTMLResponse(self._templates.get_template(template).render(**known, **values), status)

    def unrefreshed(self, request: Request, session: Session) -> Response | None:
        """Returns the answer to a page that refreshes itself while its database sleeps; otherwise None."""
        if REFRESH in request.headers and asleep(self._sleeper, current.database()):
            return self.page(session, "asleep.html")
        return None

    def explain(self, request: Request, status: int, sentence: str) -> Response:
        """Returns an error page."""
        session = self._access.session(session_cookie(request))
        title = _TITLES.get(status, "Invalid request" if status < 500 else "Internal error")
        return self.page(session, "message.html", status, title=title, sentence=sentence)


class Pages(current.InDatabase):
    """The base of all handlers of pages that need a login. Each handler gets the session of the browser."""

    def __init__(self, guard: Guard, templating: Templating) -> None:
        self._guard = guard
        self._templating = templating


def report_text(report: Any) -> str:
    """Returns what a change of many jobs did, or would do."""
    were = "would be" if report.dry_run else "was" if report.changed == 1 else "were"
    text = f"{counted(report.changed, 'job')} {were} {report.done}"
    if report.destinations:
        text += f" ({by_name(report.destinations)})"
    if report.marked:
        text += f", {report.marked} of them with Relay-Redrive: true"
    return text + (f", {report.past_expiry} of them past their expiry" if report.past_expiry else "")
