"""Installs the network guard in Python subprocesses of the tests. The guard puts this directory first on PYTHONPATH."""

import importlib.machinery
import importlib.util
import os
import sys
from pathlib import Path

import network_guard

network_guard.install()

if "TESTS_COVERAGE_FOLDER" in os.environ and not network_guard.is_pip(sys.orig_argv):
    import coverage_hook

    coverage_hook.start()

# Python imports only the first sitecustomize on its path, so also run one that a test or the system provides.
_others = [each for each in sys.path if Path(each) != network_guard.FOLDER]
if _spec := importlib.machinery.PathFinder.find_spec("sitecustomize", _others):
    _spec.loader.exec_module(importlib.util.module_from_spec(_spec))
