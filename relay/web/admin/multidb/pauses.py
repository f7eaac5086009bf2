"""The pages that pause or resume a destination in all databases.

The first form changes only what `relay pause` or `relay resume` would. Its result lists the pauses that were left
alone, with their reasons, and has a second form that ends or replaces exactly those pauses.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import partial
from typing import NamedTuple

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.operator.destinations.pause_rules import Pause, Pauses, after_resume_all
from relay.operator.destinations.pause_store import load_pauses
from relay.operator.destinations.registry import unknown_destination_error
from relay.operator.status.snapshot import Forecast
from relay.text.counts import pluralize
from relay.web.admin.access import Session
from relay.web.admin.destinations import DEFAULT_PAUSE_REASON, PauseAction
from relay.web.admin.guard import Guard, submitted_fields
from relay.web.admin.multidb.services import DatabaseServices
from relay.web.admin.multidb.summary import DestinationTotals, sum_by_destination
from relay.web.admin.params import get_duration_s
from relay.web.admin.service import AdminService
from relay.web.admin.templating import Templating
from relay.web.ui.stale_form import changed_since, snapshot
from relay.web.ui.submission import CURRENT_SUBMISSION

# The number of databases that one confirmation covers, which keeps the form below the size limit of a request.
_MAX_CONFIRMED = 500


class PauseGroup(NamedTuple):
    """Pauses with the same reason, by database."""

    pauses: Mapping[str, Pause]

    @property
    def text(self) -> str:
        """The reason, with the latest end time."""
        return max(pause.text for pause in self.pauses.values())

    @property
    def confirmed(self) -> str:
        """The value of the form field that confirms these pauses, as long as they do not change."""
        return " ".join(_confirmation(name, pause) for name, pause in self.pauses.items())


def page_routes(services: DatabaseServices, guard: Guard, templating: Templating) -> list[Route]:
    """Returns the routes of the pages, below /admin."""
    pages = PauseAllPages(services, guard, templating)
    preview_pause, preview_resume = partial(pages.preview, "pause"), partial(pages.preview, "resume")
    return [
        guard.get("/all/destinations/{name}/pause", preview_pause, "admin"),
        guard.post("/all/destinations/{name}/pause", partial(pages.change, "pause"), form=preview_pause),
        guard.get("/all/destinations/{name}/resume", preview_resume, "admin"),
        guard.post("/all/destinations/{name}/resume", partial(pages.change, "resume"), form=preview_resume),
    ]


class PauseAllPages:
    """The dashboard's pages that pause or resume a destination in all databases."""

    def __init__(self, services: DatabaseServices, guard: Guard, templating: Templating) -> None:
        self._services = services
        self._guard = guard
        self._templating = templating

    async def preview(self, verb: PauseAction, request: Request, session: Session) -> Response:
        """Shows the effect of pausing or resuming a destination in all databases, with a confirmation form."""
        name, databases = request.path_params["name"], (await self._services.list_databases()).databases
        known = {totals.name: totals for totals in sum_by_destination(databases)}
        if name not in known:
            raise HTTPException(404, f"in the databases that have answered, {unknown_destination_error(name, known)}")
        outcome = _forecast(known[name], verb, len(databases), sum(database.backlog is None for database in databases))
        paused = [each.name for each in databases if any(d.name == name and d.paused for d in each.destinations)]
        found = await self._read_pauses(name, paused) if verb == "resume" else {}
        ending = {database: each.common for database, each in found.items() if each.common}
        staying = {database: pause for database, each in found.items() if (pause := after_resume_all(each).current)}
        return self._templating.page(
            session,
            "confirm.html",
            verb=verb,
            name=name,
            outcome=outcome,
            all_databases=True,
            pause_lists={"These pauses would end": _group(ending), "These pauses would stay": _group(staying)},
            # The first entry keeps the snapshot from being empty, which would match every pause.
            shown={"": ""} | _reasons(ending.values()),
        )

    async def _read_pauses(self, destination: str, databases: list[str]) -> dict[str, Pauses]:
        found: dict[str, Pauses] = {}

        async def read(service: AdminService) -> None:
            found[service.name] = (await load_pauses(service.database, destination)).pauses

        await self._services.read_each(read, databases)
        return found

    async def change(self, verb: PauseAction, request: Request, session: Session) -> Response:
        """Pauses or resumes a destination in all databases, and lists those that failed or were left alone."""
        name, form = request.path_params["name"], submitted_fields(request)
        why, for_s = form.get("why") or None, get_duration_s(form, "for")
        confirmed, kept = set(form.get("confirmed", "").split()), dict[str, Pause]()

        def is_known(pause: Pause) -> bool:
            return not (confirmed or changed_since(form.get("shown", ""), _reasons([pause])))

        async def pause_or_resume(service: AdminService) -> None:
            def is_confirmed(pause: Pause) -> bool:
                return _confirmation(service.name, pause) in confirmed

            registry = await service.registry(name, actor=session.actor)
            if verb == "pause":
                reason = why or DEFAULT_PAUSE_REASON
                paused = await registry.pause(name, reason, for_s=for_s, shared=True, is_confirmed=is_confirmed)
                remaining = paused.kept
            else:
                _, remaining = await registry.resume_shared(name, why=why, is_known=is_known, is_confirmed=is_confirmed)
            if remaining:
                kept[service.name] = remaining

        only = {each.rpartition("=")[0] for each in confirmed} or None
        errors = await self._services.change_all(pause_or_resume, only)
        missed = {database: error for database, error in errors.items() if error is not None}
        return self._templating.page(
            session,
            "everywhere.html",
            verb=verb,
            name=name,
            total=len(errors),
            changed=len(errors.keys() - missed.keys() - kept.keys()),
            missed=missed,
            submission=CURRENT_SUBMISSION.get(),
            kept=_group(kept),
            submitted={field: form.get(field, "") for field in ("why", "for")},
        )


def _reasons(pauses: Iterable[Pause]) -> dict[str, str]:
    """Identifies pauses across databases, in which the end times of one shared pause differ slightly."""
    return {f"{pause.until is None} {pause.why}": "" for pause in pauses}


def _confirmation(database: str, pause: Pause) -> str:
    return f"{database}={snapshot({pause.scope: pause.text})}"


def _group(pauses: Mapping[str, Pause]) -> list[PauseGroup]:
    groups, counts = defaultdict[tuple[str, bool, int], dict[str, Pause]](dict), Counter[str]()
    for database, pause in sorted(pauses.items()):
        groups[pause.why, pause.until is None, counts[pause.why] // _MAX_CONFIRMED][database] = pause
        counts[pause.why] += 1
    return [PauseGroup(each) for each in groups.values()]


def _forecast(totals: DestinationTotals, verb: PauseAction, total: int, unknown_count: int) -> Forecast:
    parts = [f"{totals.name} is paused in {totals.paused:,} of {pluralize(total, 'database')}"]
    if unknown_count:
        parts.append(f"its state in {unknown_count:,} of them is unknown")
    if verb == "pause":
        jobs = pluralize(totals.backlog.due, "due job", cap=0 if "due" in totals.backlog.capped else None)
        parts.append(f"{jobs} and all new jobs would wait")
        parts += ["a longer pause would stay, unless you confirm it on the next page"] if totals.paused else []
    elif totals.paused:
        parts.append("a pause that was set for one database would stay, unless you confirm it on the next page")
    return Forecast(changes=verb == "pause" or bool(totals.paused or unknown_count), sentence="; ".join(parts))
