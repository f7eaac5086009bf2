"""Sets up Jinja templates and static files from a package's own folders plus the shared folders in `relay.web.ui`."""

from jinja2 import ChoiceLoader, Environment, PackageLoader, PrefixLoader, StrictUndefined
from starlette.staticfiles import StaticFiles

from relay.web.ui.filters import FILTERS, display_text
from relay.web.ui.json_indent import MAX_CHARS
from relay.web.ui.rejected_form import form_error, typed
from relay.web.ui.stale_form import snapshot
from relay.web.ui.submission import FIELD_LABELS, FORM_ID, FORM_TOKEN, new_form_id

_SHARED = "relay.web.ui"


def environment(package: str) -> Environment:
    """Returns a Jinja environment that HTML-escapes every value and shows control characters as escape sequences.

    The names of the shared templates start with `ui/`. `ui/frame.html` requires the variable `base`, the
    path prefix of links. It loads stylesheets from `{base}/static`, or from `{root}/static` if `root` is defined.
    """
    templates = Environment(
        loader=ChoiceLoader([PrefixLoader({"ui": PackageLoader(_SHARED)}), PackageLoader(package)]),
        autoescape=True,
        finalize=display_text,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    templates.filters.update(FILTERS)
    templates.globals.update(
        max_body_chars=MAX_CHARS,
        form_error=form_error,
        typed=typed,
        snapshot=snapshot,
        form_token_name=FORM_TOKEN,
        form_id_name=FORM_ID,
        new_form_id=new_form_id,
        field_labels=FIELD_LABELS,
    )
    return templates


def static_files(*packages: str) -> StaticFiles:
    """Returns an application that serves ui.css and the `static` folders of `packages`."""
    return StaticFiles(packages=[(package, "static") for package in (*packages, _SHARED)])
