"""Rewrites SQL for a single-login installation, which has none of the relay's roles."""

import functools
import re

_ROLES = frozenset({b"outbox_producer", b"outbox_relay", b"outbox_reader"})
_GRANT = re.compile(rb"^(\s*GRANT\b[^;]*?\sTO)\s+([\w, ]+);", re.MULTILINE)
# Two blocks have the name of a role as a text: one creates the roles, and one tests a privilege of theirs.
_BLOCK = re.compile(rb"^DO \$\$\n.*?^\$\$;", re.MULTILINE | re.DOTALL)


@functools.cache
def strip_role_statements(text: bytes) -> bytes:
    """Returns a file of SQL without the statements that need the roles. Its grants to PUBLIC stay."""

    def grant(match: re.Match[bytes]) -> bytes:
        others = [name for name in match[2].replace(b",", b" ").split() if name not in _ROLES]
        return match[1] + b" " + b", ".join(others) + b";" if others else b""

    return _GRANT.sub(grant, _BLOCK.sub(lambda block: b"" if b"'outbox_producer'" in block[0] else block[0], text))
