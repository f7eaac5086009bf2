"""Combines a package's own `templates` and `static` folders with the shared ones."""

from jinja2 import ChoiceLoader, Environment, PackageLoader, PrefixLoader, StrictUndefined
from starlette.staticfiles import StaticFiles

from relay.web.ui.filters import FILTERS, display_text

_SHARED = "relay.web.ui"


def environment(package: str) -> Environment:
    """Returns an environment that escapes every value, and spells out its control characters.

    The shared templates are `ui/frame.html` and `ui/macros.html`. The frame needs the variable `base`, the path below
    which `static_files` is mounted as /static, or else `root` if that path differs from the one of the links.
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
    return templates


def static_files(*packages: str) -> StaticFiles:
    """Returns an application that serves ui.css and the `static` folders of `packages`."""
    return StaticFiles(packages=[(package, "static") for package in (*packages, _SHARED)])
