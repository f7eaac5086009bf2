"""The pages for a customer's endpoints, and the catalogue."""

from starlette.responses import Response

from relay.database.connection.unstorable import traced_to
from relay.errors import InvalidFieldError
from relay.operator.endpoints import catalogue, changes, history, outcomes, retrying, rotation, trial, waiting
from relay.operator.endpoints.viewing import Endpoint
from relay.rules.topics import matches
from relay.web.portal.endpoint_form import EndpointForm
from relay.web.portal.guard import Page
from relay.web.portal.pages import Pages, refused_as
from relay.web.portal.visit import Visit

_RECENT = 10
_BUSY = "The endpoint could not be changed just now. Open it again to see its state."


class EndpointPages(Pages):
    """Lists, adds, changes, tests and deletes endpoints."""

    def pages(self) -> list[Page]:
        """Returns the routes."""
        one = "/endpoints/{endpoint}"
        return [
            Page("GET", "/", self._list),
            Page("GET", "/topics", self._topics),
            Page("GET", "/endpoints/new", self._new, for_writers=True),
            Page("POST", "/endpoints/new", self._add),
            Page("GET", one, self._show),
            Page("GET", f"{one}/settings", self._settings, for_writers=True),
            Page("POST", f"{one}/settings", self._change),
            Page("GET", f"{one}/secret", self._secret, for_writers=True),
            Page("POST", f"{one}/secret", self._rotate),
            Page("GET", f"{one}/test", self._test_form, for_writers=True),
            Page("POST", f"{one}/test", self._test),
            Page("POST", f"{one}/pause", self._pause),
            Page("POST", f"{one}/enable", self._enable),
            Page("GET", f"{one}/delete", self._confirm_deletion, for_writers=True),
            Page("POST", f"{one}/delete", self._delete),
        ]

    async def _list(self, visit: Visit) -> Response:
        return self.templating.page(
            visit,
            "endpoints.html",
            endpoints=await self.endpoints(visit),
            outcomes=await self._outcomes(visit),
            most=self.policy.max_per_tenant,
        )

    async def _outcomes(self, visit: Visit) -> dict[str, outcomes.RecentOutcomes]:
        return {each.endpoint: each for each in (await outcomes.recent(self.scope(visit))).outcomes}

    async def _topics(self, visit: Visit) -> Response:
        return self.templating.page(visit, "topics.html", topics=await catalogue.topics(self.database))

    async def _show(self, visit: Visit) -> Response:
        scope, endpoint = self.scope(visit), await self.endpoint(visit)
        return self.templating.page(
            visit,
            "endpoint.html",
            endpoint=endpoint,
            filter=endpoint.filter_text,
            outcomes=await self._outcomes(visit),
            waits=await retrying.waits(scope, endpoint.name),
            held=await waiting.held_entities(scope, endpoint),
            recent=await history.list_jobs(scope, history.JobFilter(endpoint=endpoint.name), most=_RECENT),
            policy=self.policy,
        )

    async def _new(self, visit: Visit) -> Response:
        return await self._form(visit, None, EndpointForm())

    async def _add(self, visit: Visit) -> Response:
        form = EndpointForm.sent(visit)
        with refused_as("Endpoints cannot be added right now. Try again later."):
            try:
                with traced_to(visit.given):
                    added = await changes.add(self.scope(visit), form.fields(), idempotency_key=f"portal-{form.key}")
            except InvalidFieldError as error:
                return await self._form(visit, None, form, error)
        return visit.redirect(f"/endpoints/{added.endpoint.name}/secret", done="added")

    async def _settings(self, visit: Visit) -> Response:
        endpoint = await self.endpoint(visit)
        return await self._form(visit, endpoint, EndpointForm.of(endpoint))

    async def _change(self, visit: Visit) -> Response:
        endpoint, form = await self.endpoint(visit), EndpointForm.sent(visit)
        with refused_as(_BUSY):
            try:
                with traced_to(visit.given):
                    await changes.change(self.scope(visit), endpoint.name, form.changes_of(endpoint))
            except InvalidFieldError as error:
                return await self._form(visit, endpoint, form, error)
        return visit.redirect(f"/endpoints/{endpoint.name}", done="saved")

    async def _form(
        self, visit: Visit, endpoint: Endpoint | None, form: EndpointForm, error: InvalidFieldError | None = None
    ) -> Response:
        topics = {each.name: each.description for each in await catalogue.topics(self.database)}
        # The application may have subscribed the endpoint to a pattern, which saving must not lose.
        patterns = {each: "All topics that begin like this." for each in form.topics if each.endswith(".*")}
        return self.templating.page(
            visit,
            "settings.html",
            400 if error else 200,
            endpoint=endpoint,
            form=form,
            choices=patterns | topics,
            faults={error.field: str(error).removeprefix(f"{error.field}: ")} if error else {},
        )

    async def _secret(self, visit: Visit) -> Response:
        endpoint = await self.endpoint(visit)
        secret = await rotation.show_secret(self.scope(visit), endpoint.name)
        return self.templating.page(visit, "secret.html", endpoint=endpoint, secret=secret, policy=self.policy)

    async def _rotate(self, visit: Visit) -> Response:
        name = visit.named["endpoint"]
        with refused_as(_BUSY):
            await rotation.rotate(self.scope(visit), name, overlap_s=0 if "at_once" in visit.fields else None)
        return visit.redirect(f"/endpoints/{name}/secret", done="rotated")

    async def _test_form(self, visit: Visit, result: trial.Trial | None = None) -> Response:
        endpoint = await self.endpoint(visit)
        topics = [each.name for each in await catalogue.topics(self.database) if matches(endpoint.topics, each.name)]
        return self.templating.page(visit, "test.html", endpoint=endpoint, topics=topics, result=result)

    async def _test(self, visit: Visit) -> Response:
        with refused_as("This test event cannot be sent. Check the endpoint's state and its topics."):
            result = await trial.send_test(self.scope(visit), visit.named["endpoint"], visit.field("topic") or None)
        return await self._test_form(visit, result)

    async def _pause(self, visit: Visit) -> Response:
        with refused_as(_BUSY):
            endpoint = await changes.pause(self.scope(visit), visit.named["endpoint"])
        return visit.redirect(f"/endpoints/{endpoint.name}")

    async def _enable(self, visit: Visit) -> Response:
        with refused_as(_BUSY):
            endpoint = await changes.resume(self.scope(visit), visit.named["endpoint"])
        return visit.redirect(f"/endpoints/{endpoint.name}", done="enabled")

    async def _confirm_deletion(self, visit: Visit) -> Response:
        return self.templating.page(visit, "delete.html", endpoint=await self.endpoint(visit))

    async def _delete(self, visit: Visit) -> Response:
        with refused_as(_BUSY):
            await changes.delete(self.scope(visit), visit.named["endpoint"])
        return visit.redirect("/", done="deleted")
