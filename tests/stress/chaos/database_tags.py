"""Tags that identify which database a payload, endpoint description or response belongs to.

Job ids, entity keys, tenants and endpoint names cannot identify a database, because they are the same in all of them.
"""

import re

_MARK = re.compile(r"from_(\w*?)_only")


def database_tag(database: str) -> str:
    """Returns the tag of a database. In a single-database run, the database name is the empty string."""
    return f"from_{database}_only"


def find_tags(text: str) -> set[str]:
    """Returns the names of the databases whose tags appear in `text`."""
    return set(_MARK.findall(text))
