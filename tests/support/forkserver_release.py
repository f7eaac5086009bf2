"""The fork server for the `relay` commands of an earlier release. Its argument is the release's directory."""

import pkgutil
import runpy
import sys

from tests.support import forkserver_core

if __name__ == "__main__":
    release = sys.argv[1]
    sys.path.insert(0, release)
    modules = [
        module.name
        for package in ("cli", "runtime")
        for module in pkgutil.iter_modules([f"{release}/relay/{package}"], f"relay.{package}.")
    ]
    forkserver_core.serve(modules, lambda: runpy.run_module("relay", run_name="__main__"))
