"""Adds a warning to advice that could make a copy of a production database send jobs to production receivers."""


def with_copy_warning(advice: str) -> str:
    """Prefixes `advice` with what to do in a test copy, because the relay cannot tell a copy from production."""
    return (
        "if this database is a test copy of production, empty its outbox with `relay disarm-copy DBNAME`; "
        f"otherwise {advice}"
    )
