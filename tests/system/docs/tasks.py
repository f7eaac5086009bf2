"""The twenty things that a developer and an operator do in their first month, and where the manual shows each."""

import re
from dataclasses import dataclass

from tests.support.pages import text

PRODUCE = "docs/produce/README.md"
RECEIVE = "docs/receive/README.md"
DEPLOY = "docs/deploy/small.md"
OPERATE = "docs/operate/README.md"
SIGNATURES = "docs/receive/signatures.md"


@dataclass(frozen=True)
class Task:
    """A heading of a page, the marker of the example below it, and the file of the test that runs that example."""

    page: str
    heading: str
    marker: str
    test: str = "tests/system/docs/test_tasks.py"

    def section(self) -> str:
        """The text below the heading; empty if the page has no such heading."""
        return text(self.page).partition(f"\n## {self.heading}\n")[2].partition("\n## ")[0]

    def is_run(self) -> bool:
        """Whether the test's file takes the example from its page."""
        return bool(re.search(rf'\((\w+, )?"{self.marker}"[,)]', text(self.test)))


TASKS = (
    Task(PRODUCE, "Send an event", "event"),
    Task(PRODUCE, "Send an event to one destination", "destination"),
    Task(PRODUCE, "Send an event later", "later"),
    Task(PRODUCE, "Drop an event that would come too late", "expiry"),
    Task(PRODUCE, "Send many events at once", "many"),
    Task(PRODUCE, "Send an event for each change of a table", "capture"),
    Task(
        "docs/produce/testing.md", "Test what your application sends", "producer", "tests/system/testing/test_plugin.py"
    ),
    Task(RECEIVE, "Verify the signature", "verify"),
    Task(RECEIVE, "Ignore duplicates", "once"),
    Task(RECEIVE, "Send a test request", "ping"),
    Task(SIGNATURES, "Change a secret", "replace"),
    Task(DEPLOY, "Release", "release"),
    Task(DEPLOY, "Learn of a failure", "watch", "tests/system/docs/test_small.py"),
    Task(OPERATE, "Find out what happened to an event", "find"),
    Task(OPERATE, "Retry after an outage", "retry"),
    Task(OPERATE, "Give up a job that the receiver rejects", "cancel"),
    Task(OPERATE, "Send dead letters again", "redrive"),
    Task(OPERATE, "Pause a destination", "pause"),
    Task(OPERATE, "Add a destination", "new destination"),
    Task(OPERATE, "Send delivered jobs again", "replay"),
)
