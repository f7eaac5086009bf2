"""What each route of the API for endpoints does. A handler returns the content of the response."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from starlette.exceptions import HTTPException

from relay.endpoints import erasure
from relay.endpoints.scope import Scope, check_text
from relay.operator.endpoints import (
    catalogue,
    changes,
    history,
    outcomes,
    oversight,
    resending,
    retrying,
    rotation,
    trial,
    viewing,
)
from relay.operator.endpoints.saving import Saving
from relay.text.json_text import read_json
from relay.web.admin.current import InDatabase
from relay.web.admin.endpoints.call import Call

Handler = Callable[[Call], Awaitable[object]]
_OnEndpoint = Callable[[Scope, str], Awaitable[object]]

# Test events are outside of the replica's connection budget, so only so many are sent at once.
_TESTS_AT_ONCE = 16


class Handlers(InDatabase):
    """The API's handlers for endpoints. The tenant comes from the path, except on the operator's routes."""

    def __init__(self) -> None:
        self._saving = Saving()
        self._tests = asyncio.Semaphore(_TESTS_AT_ONCE)

    def by_operation(self) -> dict[str, Handler]:
        """Returns the handlers by the `operationId` in endpoints.yaml."""
        return {
            "listTopics": self._topics,
            "listEndpoints": self._list,
            "addEndpoint": self._add,
            "showEndpoint": self._show,
            "changeEndpoint": self._change,
            "deleteEndpoint": partial(self._on_endpoint, changes.delete),
            "pauseEndpoint": partial(self._on_endpoint, changes.pause),
            "resumeEndpoint": partial(self._on_endpoint, changes.resume),
            "showSecret": self._secret,
            "rotateSecret": self._rotate,
            "testEndpoint": self._test,
            "resendDead": self._resend_dead,
            "retryEndpoint": partial(self._on_endpoint, retrying.retry_endpoint),
            "listOutcomes": self._outcomes,
            "listEndpointJobs": self._jobs,
            "showEndpointJob": self._job,
            "resendJob": partial(self._on_job, resending.resend),
            "retryEndpointJob": partial(self._on_job, retrying.retry_job),
            "skipJob": partial(self._on_job, resending.skip),
            "linkToPortal": self._link,
            "revokePortal": self._revoke,
            "eraseTenant": self._erase,
            "findEndpoints": self._find,
            "disableEndpoint": partial(self._as_operator, oversight.disable),
            "enableEndpoint": partial(self._as_operator, oversight.enable),
        }

    def _scope(self, call: Call) -> Scope:
        return self._service.tenants.scope(call.segment("tenant"), call.actor, call.why)

    async def _on_endpoint(self, act: _OnEndpoint, call: Call) -> object:
        return await act(self._scope(call), call.segment("name"))

    async def _on_job(self, act: Callable[[Scope, int], Awaitable[object]], call: Call) -> object:
        return await act(self._scope(call), call.job_id)

    async def _as_operator(self, act: _OnEndpoint, call: Call) -> object:
        name = call.request.path_params["name"]
        return await act(await self._service.tenants.owner(name, call.actor, call.why), name)

    async def _topics(self, _: Call) -> object:
        topics = await catalogue.topics(self._service.tenants.database)
        return {"topics": [{**each._asdict(), "example": read_json(each.example or "null")} for each in topics]}

    async def _list(self, call: Call) -> object:
        return {"endpoints": await viewing.list_endpoints(self._scope(call), with_url=call.role != "viewer")}

    async def _add(self, call: Call) -> object:
        secret, key = call.given.get("secret"), call.given.get("idempotency_key")
        return await self._saving.add(self._scope(call), call.fields, secret=secret, idempotency_key=key)

    async def _show(self, call: Call) -> object:
        return await self._on_endpoint(partial(viewing.show, with_url=call.role != "viewer"), call)

    async def _change(self, call: Call) -> object:
        return await self._on_endpoint(partial(self._saving.change, wanted=call.fields), call)

    async def _secret(self, call: Call) -> object:
        if call.role == "viewer":
            raise HTTPException(403, "the viewer token does not show secrets")
        return await self._on_endpoint(rotation.show_secret, call)

    async def _rotate(self, call: Call) -> object:
        rotate = partial(rotation.rotate, secret=call.given.get("secret"), overlap_s=call.given.get("overlap_s"))
        return await self._on_endpoint(rotate, call)

    async def _test(self, call: Call) -> object:
        async with self._tests:
            return await self._on_endpoint(partial(trial.send_test, topic=call.given.get("topic")), call)

    async def _resend_dead(self, call: Call) -> object:
        resend = partial(resending.resend_dead, since=call.required_time("since"), cursor=call.given.get("cursor"))
        return await self._on_endpoint(resend, call)

    async def _outcomes(self, call: Call) -> object:
        return await outcomes.recent(self._scope(call))

    async def _jobs(self, call: Call) -> object:
        texts = (call.given.get(name) for name in ("endpoint", "topic", "entity", "status", "key"))
        endpoint, topic, entity_key, status, key = texts
        check_text(entity=entity_key, key=key)  # the filter has other names for these two
        wanted = history.JobFilter(endpoint, topic, entity_key, status, key, call.time("since"), call.time("until"))
        most, cursor = call.limit(history.MOST), call.given.get("cursor")
        return await history.list_jobs(self._scope(call), wanted, most=most, cursor=cursor)

    async def _job(self, call: Call) -> object:
        shown = await history.show_job(self._scope(call), call.job_id)
        if self._service.shows_payloads(call.role):
            return shown
        attempts = [replace(each, response="") for each in shown.attempts]
        return replace(shown, payload=None, payload_base64=None, attempts=attempts)

    async def _link(self, call: Call) -> object:
        return await self._service.tenants.portal.link(
            call.segment("tenant"),
            read_only=call.given.get("read_only", False),
            by=call.given.get("by") or None,
            label=call.given.get("label") or None,
            return_url=call.given.get("return_url"),
            theme=call.given.get("theme", "auto"),
            hide_header=call.given.get("hide_header", False),
        )

    async def _revoke(self, call: Call) -> object:
        return await self._service.tenants.portal.revoke(call.segment("tenant"), actor=call.actor, why=call.why)

    async def _erase(self, call: Call) -> object:
        cursor, dry_run = call.given.get("cursor"), call.given.get("dry_run", False)
        return await erasure.erase_tenant(self._scope(call), cursor=cursor, dry_run=dry_run)

    async def _find(self, call: Call) -> object:
        search, state, cursor = call.given.get("search", ""), call.given.get("state"), call.given.get("cursor")
        database = self._service.tenants.database
        return await oversight.find(database, search, condition=state, most=call.limit(history.MOST), cursor=cursor)
