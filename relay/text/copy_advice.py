"""Adds a warning to advice that is unsafe in a copy of production, where it could send jobs to real receivers."""


def with_copy_warning(advice: str) -> str:
    """Prefixes `advice` with what to do in a test copy, because the relay cannot tell a copy from production."""
    return (
        "if this database is a test copy of production, empty its outbox with `relay disarm-copy DBNAME`; "
        f"otherwise {advice}"
    )
