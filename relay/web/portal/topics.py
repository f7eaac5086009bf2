"""The portal's Topics page, and the download of the topic catalog as an OpenAPI document."""

import asyncio
import functools
from collections.abc import Mapping

from starlette.responses import Response

from relay.model.endpoints import EndpointPolicy
from relay.operator.endpoints import catalog
from relay.rules.schemas.bundle import TopicSchema
from relay.rules.schemas.fields import list_fields
from relay.rules.schemas.openapi import export_catalog
from relay.web.portal.guard import PageRoute
from relay.web.portal.request import PortalRequest
from relay.web.portal.templating import Templating


class TopicPages:
    """Shows the topics in the session's database. `schemas` comes from the configuration, and may have other topics.

    A large catalog is slow to render, so rendering uses one thread: the event loop may also be delivering jobs.
    """

    def __init__(
        self, title: str, policy: EndpointPolicy, schemas: Mapping[str, TopicSchema], templating: Templating
    ) -> None:
        self._templating = templating
        self._rendering = asyncio.Lock()
        self._fields = functools.cache(lambda name: list_fields(schemas[name]) if name in schemas else None)
        self._export = functools.lru_cache(maxsize=4)(lambda topics: export_catalog(title, topics, schemas, policy))

    def pages(self) -> list[PageRoute]:
        return [PageRoute("GET", "/topics", self._list), PageRoute("GET", "/topics/openapi.json", self._download)]

    async def _list(self, request: PortalRequest) -> Response:
        topics = await catalog.list_topics(request.pool)
        async with self._rendering:
            return await asyncio.to_thread(
                self._templating.page, request, "topics.html", topics=topics, fields_of=self._fields
            )

    async def _download(self, request: PortalRequest) -> Response:
        topics = await catalog.list_topics(request.pool)
        async with self._rendering:
            document = await asyncio.to_thread(self._export, tuple(topics))
        headers = {"Content-Disposition": 'attachment; filename="webhooks.openapi.json"'}
        return Response(document, media_type="application/json", headers=headers)
