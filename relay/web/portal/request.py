"""One request of a customer, after the guard has checked it."""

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

FORM_TOKEN = "form_token"  # noqa: S105 - the name of a field


class PortalRequest(NamedTuple):
    """One checked request. `named` has the parameters of its path, and `fields` those of its query or form.

    None of them names the tenant or the database. `database` is its name, or "" for a single one.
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
        """A key for the tenant that also tells it from a tenant of the same name in another database.

        Its separator is NUL, which no tenant contains.
        """
        return f"{self.database}\0{self.tenant}" if self.database else self.tenant

    def field(self, name: str) -> str:
        """Returns a field, or "" if it is absent."""
        return self.fields.get(name, "")

    def inputs(self) -> InputFields:
        """Returns all text of the request, by name."""
        return [*self.fields.multi_items(), *self.path_params.items()]

    def fingerprint(self, text: str) -> str:
        """Returns what a form can carry in the place of a text, to tell whether that has changed since."""
        return hmac.digest(self.form_token.encode(), text.encode(), "sha256").hex()

    def url(self, path: str, **query: object) -> str:
        """Returns the link to a page of this session, without the parameters that are empty."""
        given = urlencode({name: value for name, value in query.items() if value not in ("", None)})
        return f"{self.base}/s/{self.appearance.path_segment(self.session.name)}{path}?{given}".removesuffix("?")

    def redirect(self, path: str, **query: object) -> Response:
        """Returns a redirect to a page of this session."""
        return RedirectResponse(self.url(path, **query), 303)
