"""The mark by which a payload, a description or a response shows which database it belongs to.

Ids, entity keys, tenants and the names of endpoints are the same in all databases, so they do not.
"""

import re

_MARK = re.compile(r"from_(\w*?)_only")


def database_tag(database: str) -> str:
    """The mark of a database; a single one has the name ""."""
    return f"from_{database}_only"


def find_tags(text: str) -> set[str]:
    """The databases whose marks are in a text."""
    return set(_MARK.findall(text))
