"""Rewrites SQL for a single-login installation, which has none of the relay's roles."""

import functools
import re

_ROLES = frozenset({b"outbox_producer", b"outbox_relay", b"outbox_reader"})
_GRANT = re.compile(rb"^(\s*GRANT\b[^;]*?\sTO)\s+([\w, ]+);", re.MULTILINE)
# Matches a DO block. Two such blocks refer to the roles in string literals: one creates the roles, and the other checks
# one of their privileges.
_BLOCK = re.compile(rb"^DO \$\$\n.*?^\$\$;", re.MULTILINE | re.DOTALL)


@functools.cache
def strip_role_statements(text: bytes) -> bytes:
    """Returns the SQL without the statements that refer to the relay's roles. Grants to PUBLIC are kept."""

    def grant(match: re.Match[bytes]) -> bytes:
        grantees = [name for name in match[2].replace(b",", b" ").split() if name not in _ROLES]
        return match[1] + b" " + b", ".join(grantees) + b";" if grantees else b""

    return _GRANT.sub(grant, _BLOCK.sub(lambda block: b"" if b"'outbox_producer'" in block[0] else block[0], text))
