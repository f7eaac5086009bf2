"""The authenticated request that the portal's page handlers receive."""

import hmac
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import urlencode

from starlette.datastructures import QueryParams
from starlette.responses import RedirectResponse, Response

from relay.database.connection.invalid_text import InputFields
from relay.database.connection.pool import Database
from relay.model.portal import Appearance
from relay.operator.endpoints.portal_links import Session


class PortalRequest(NamedTuple):
    """A request with a valid session. `fields` contains the query parameters, or the form fields of a POST.

    The tenant and the database come from the session, never from `path_params` or `fields`. `database` is the database
    name, or "" in single-database mode.
    """

    database: str
    pool: Database
    session: Session
    path_params: Mapping[str, str]
    fields: QueryParams
    form_token: str
    base: str
    appearance: Appearance

    @property
    def tenant(self) -> str:
        """The only tenant that this request may see."""
        return self.session.tenant

    @property
    def tenant_key(self) -> str:
        """A key that identifies the tenant across databases.

        The separator is NUL, which cannot occur in a tenant name.
        """
        return f"{self.database}\0{self.tenant}" if self.database else self.tenant

    def field(self, name: str) -> str:
        """Returns a field, or "" if it is absent."""
        return self.fields.get(name, "")

    def inputs(self) -> InputFields:
        """Returns all fields and path parameters as (name, value) pairs."""
        return [*self.fields.multi_items(), *self.path_params.items()]

    def fingerprint(self, text: str) -> str:
        """Returns an HMAC of `text`, which a form can include to detect a change without exposing the text itself."""
        return hmac.digest(self.form_token.encode(), text.encode(), "sha256").hex()

    def url(self, path: str, **query: object) -> str:
        """Returns the URL of a page in this session. Empty query parameters are omitted."""
        query_string = urlencode({name: value for name, value in query.items() if value not in ("", None)})
        return f"{self.base}/s/{self.appearance.path_segment(self.session.name)}{path}?{query_string}".removesuffix("?")

    def redirect(self, path: str, **query: object) -> Response:
        """Returns a redirect to a page of this session."""
        return RedirectResponse(self.url(path, **query), 303)
