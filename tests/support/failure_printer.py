"""A pytest plugin that prints each failure immediately in CI, where the summary may come many minutes later.

pytest-instafail does the same, but with several workers it prints a line for almost every test.
"""

import os
from dataclasses import dataclass

import pytest


@dataclass(frozen=True)
class _Printer:
    terminal: pytest.TerminalReporter

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.terminal.write(f"\n!!! {report.nodeid} failed !!!\n{report.longreprtext}\n", flush=True)


def pytest_sessionstart(session: pytest.Session) -> None:
    """In CI, registers the printer in the main pytest process, but not in xdist workers."""
    plugins = session.config.pluginmanager
    if os.environ.get("CI") and not hasattr(session.config, "workerinput"):
        plugins.register(_Printer(plugins.get_plugin("terminalreporter")))
