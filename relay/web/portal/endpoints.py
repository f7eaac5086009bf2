"""The portal pages for a customer's endpoints."""

import dataclasses

from starlette.responses import Response

from relay.operator.endpoints import catalog, changes, history, outcomes, retrying, secret_rotation, trial, waiting
from relay.rules.matching.topics import matches
from relay.web.portal import result_token
from relay.web.portal.guard import PageRoute
from relay.web.portal.pages import CHANGE_FAILED_MESSAGE, Pages, conflict_on_error
from relay.web.portal.request import PortalRequest
from relay.web.portal.resend_delivered import redirect_to_resend

_RECENT_JOBS_LIMIT = 10


class EndpointPages(Pages):
    """Lists, tests, pauses and deletes endpoints, and rotates their secrets."""

    def pages(self) -> list[PageRoute]:
        endpoint_path = "/endpoints/{endpoint}"
        return [
            PageRoute("GET", "/", self._list),
            PageRoute("GET", endpoint_path, self._show),
            PageRoute("GET", f"{endpoint_path}/secret", self._secret, requires_write=True),
            PageRoute("POST", f"{endpoint_path}/secret", self._rotate),
            PageRoute("GET", f"{endpoint_path}/test", self._test_form, requires_write=True),
            PageRoute("POST", f"{endpoint_path}/test", self._test, form=self._test_form),
            PageRoute("POST", f"{endpoint_path}/pause", self._pause),
            PageRoute("POST", f"{endpoint_path}/enable", self._enable),
            PageRoute("GET", f"{endpoint_path}/delete", self._confirm_deletion, requires_write=True),
            PageRoute("POST", f"{endpoint_path}/delete", self._delete),
        ]

    async def _list(self, request: PortalRequest) -> Response:
        return self.templating.page(
            request,
            "endpoints.html",
            endpoints=await self.endpoints(request),
            outcomes=await self._outcomes(request),
            max_endpoints=self.policy.max_per_tenant,
        )

    async def _outcomes(self, request: PortalRequest) -> dict[str, outcomes.RecentOutcomes]:
        return {recent.endpoint: recent for recent in (await outcomes.recent_outcomes(self.scope(request))).outcomes}

    async def _show(self, request: PortalRequest) -> Response:
        scope, endpoint = self.scope(request), await self.endpoint(request)
        return self.templating.page(
            request,
            "endpoint.html",
            endpoint=endpoint,
            filter=endpoint.filter_text,
            outcomes=await self._outcomes(request),
            waits=await retrying.find_waits(scope, endpoint.name),
            blocked_entities=await waiting.blocked_entities(scope, endpoint),
            recent=await history.list_jobs(scope, history.JobFilter(endpoint=endpoint.name), limit=_RECENT_JOBS_LIMIT),
            policy=self.policy,
        )

    async def _secret(self, request: PortalRequest) -> Response:
        endpoint = await self.endpoint(request)
        secret = await secret_rotation.show_secret(self.scope(request), endpoint.name)
        return self.templating.page(request, "secret.html", endpoint=endpoint, secret=secret, policy=self.policy)

    async def _rotate(self, request: PortalRequest) -> Response:
        scope, name = self.scope(request), request.path_params["endpoint"]
        current = (await secret_rotation.show_secret(scope, name)).secret
        # Ignore a resubmitted form, which would replace a new secret that the customer may already have deployed.
        if request.field("replacing") not in {"", request.fingerprint(current)}:
            return request.redirect(f"/endpoints/{name}/secret", done="outdated")
        with conflict_on_error(CHANGE_FAILED_MESSAGE):
            await secret_rotation.rotate(
                scope, name, overlap_s=0 if "at_once" in request.fields else None, replacing=current
            )
        return request.redirect(f"/endpoints/{name}/secret", done="rotated")

    async def _test_form(self, request: PortalRequest) -> Response:
        endpoint = await self.endpoint(request)
        examples = {topic.name: topic.example for topic in await catalog.list_topics(request.pool)}
        topics = [name for name in examples if matches(endpoint.topics, name)]
        if result := result_token.decode(self.keys, request, request.field("result")):
            body = trial.build_body(result.topic, examples.get(result.topic))
            if result_token.digest(body) == request.field("body"):
                result = dataclasses.replace(result, request_body=body)
        return self.templating.page(request, "test.html", endpoint=endpoint, topics=topics, result=result)

    async def _test(self, request: PortalRequest) -> Response:
        with conflict_on_error("This test event cannot be sent. Check the endpoint's status and topics."):
            result = await trial.send_test(
                self.scope(request), request.path_params["endpoint"], request.field("topic") or None
            )
        return request.redirect(
            f"/endpoints/{result.endpoint}/test",
            result=result_token.encode(self.keys, request, result),
            body=result_token.digest(result.request_body),
        )

    async def _pause(self, request: PortalRequest) -> Response:
        with conflict_on_error(CHANGE_FAILED_MESSAGE):
            endpoint = await changes.pause(self.scope(request), request.path_params["endpoint"])
        if resend_query := request.field("resend"):
            return redirect_to_resend(request, endpoint.name, resend_query)
        return request.redirect(f"/endpoints/{endpoint.name}")

    async def _enable(self, request: PortalRequest) -> Response:
        stopped = await self.endpoint(request)
        needs_consent = stopped.state != "active" and not request.field("force")
        if needs_consent and (url := await self.unfinished_resend_url(request, stopped)):
            return self.templating.page(request, "resend_unfinished.html", 409, endpoint=stopped, continue_url=url)
        with conflict_on_error(CHANGE_FAILED_MESSAGE):
            endpoint = await changes.resume(self.scope(request), request.path_params["endpoint"])
        return request.redirect(f"/endpoints/{endpoint.name}", done="enabled")

    async def _confirm_deletion(self, request: PortalRequest) -> Response:
        return self.templating.page(request, "delete.html", endpoint=await self.endpoint(request))

    async def _delete(self, request: PortalRequest) -> Response:
        with conflict_on_error(CHANGE_FAILED_MESSAGE):
            await changes.delete(self.scope(request), request.path_params["endpoint"])
        return request.redirect("/", done="deleted")
