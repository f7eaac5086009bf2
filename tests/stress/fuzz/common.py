"""Helpers shared by the fuzz tests: counters for test case outcomes, and strings that often break programs."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from typing import Protocol

from hypothesis import strategies as st


class Fuzz(Protocol):
    """The type of the `fuzz` fixture."""

    def __call__(self, check: Callable[[], None], *, share: float, each: int = 1) -> None:
        """Runs a `@given` function for the fraction `share` of all cases. Each example counts as `each` cases."""


OUTCOME_COUNTS: Counter[str] = Counter()
# The value of every secret. It must never appear in an error, a log or a page.
SECRET = "hunter2-0123456789-0123456789"


def count_outcome(what: str) -> None:
    """Counts one test case with the outcome `what`."""
    OUTCOME_COUNTS[what] += 1


@contextmanager
def private_loop() -> Iterator[tuple[asyncio.Runner, AsyncExitStack]]:
    """Yields a runner and an async exit stack for a synchronous check, without replacing the session's event loop."""
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        stack = AsyncExitStack()
        try:
            yield runner, stack
        finally:
            runner.run(stack.aclose())


# Strings known to break programs: control characters, bidirectional text, lone surrogates, out-of-range numbers, and
# special syntax of SQL, HTML, shells, YAML, paths and headers.
NASTY_STRINGS = [
    "", " ", "\0", "a\0b", "\r\n", "a\r\nX-Injected: 1", "\n", "\x1b[2J", "\x7f", "\x85", "\u2028", "\u202e", "\ufeff",
    "\ud800", "\udcff", "é", "ß", "İ", "👩🏽‍🚀", "𝔘", "\U0010ffff", "a" * 300, "é" * 300, "%", "%s", "%(x)s", "%00",
    "%%", "{}", "{other}", "{0.__class__}", "${PATH}", "$(id)", "`id`", "; rm -rf /", "'", '"', "''", "' OR 1=1 --",
    "'); DROP TABLE outbox.job; --", "\\", "\\'", "$$", "../../etc/passwd", "/dev/zero", "/etc/passwd", "//x", "\\\\x",
    "file:///etc/passwd", "javascript:alert(1)", "<script>alert(1)</script>", "&amp;", "*", "*.*", ".", "..", "-", "--",
    "--help", "-1", "0", "1", "99999999999999999999", "9223372036854775807", "1e400", "NaN", "Infinity", "-Infinity",
    "0x10", "1_000", "null", "~", "true", "yes", "!!python/object:os.system", "&a", "*a", "<<", "? ", "- ", ": ", "#",
    "|", ">", "@", "localhost", "127.0.0.1", "0.0.0.0", "[::1]", "::ffff:127.0.0.1", "169.254.169.254", "2130706433",
]  # fmt: skip

# Generates strings, including some that PostgreSQL and files cannot store.
texts = st.one_of(st.sampled_from(NASTY_STRINGS), st.text(max_size=40), st.text("abcXYZ019._-/: \t", max_size=20))
