"""Makes every import statement in the relay's own modules lazy, so that a command loads only the code that it runs.

The interpreter's global mode would also affect libraries, which rely on the side effects of imports, and its filter
would make their own `lazy` statements eager. Each of our modules gets `__lazy_modules__` instead (PEP 810).
"""

import contextlib
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType


class _AllModules:
    def __contains__(self, _name: str) -> bool:
        return True


class _Loader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__lazy_modules__"] = _AllModules()
        super().exec_module(module)


class _Finder:
    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if name.startswith("relay.") else None
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        spec.loader = _Loader(name, spec.loader.path)
        return spec


def enable() -> None:
    """Defers the imports of the relay's modules that are loaded from now on. Call it only in the `relay` process."""
    sys.meta_path.insert(0, _Finder)


def disable() -> None:
    """Reverts `enable` for the modules that are loaded from now on."""
    with contextlib.suppress(ValueError):
        sys.meta_path.remove(_Finder)
