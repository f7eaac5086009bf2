"""Qualifies advice that would let a copy of production send to production's receivers."""


def with_copy_warning(advice: str) -> str:
    """Returns `advice` with the alternative for a copy first, because the relay cannot tell the two apart."""
    return (
        "if this database is a test copy of production, empty its outbox with `relay disarm-copy DBNAME`; "
        f"otherwise {advice}"
    )
