"""Logs what is wrong with the list of databases."""

import logging
from collections.abc import Mapping

from relay.multidb.directory import Directory
from relay.telemetry import event

# The maximum number of invalid rows to log per report, because a list may contain thousands.
_MAX_LOGGED_ROWS = 20


class ListErrorLog:
    """Logs errors in the database list without repeating them on every refresh."""

    def __init__(self) -> None:
        self._list_error: str | None = None
        self._row_errors: Mapping[str, str] = {}

    def report(self, directory: Directory) -> None:
        """Logs the errors that are new since the previous call, and the recovery from an unusable list."""
        if directory.list_error != self._list_error:
            if directory.list_error is None:
                event(logging.INFO, "database_list_read")
            else:
                advice = "the databases of the previous list stay in use"
                event(logging.ERROR, "database_list_refused", why=directory.list_error, advice=advice)
        new_errors = [error for name, error in directory.row_errors.items() if error != self._row_errors.get(name)]
        for error in new_errors[:_MAX_LOGGED_ROWS]:
            event(logging.ERROR, "database_row_refused", why=error, rows=len(directory.row_errors))
        self._list_error, self._row_errors = directory.list_error, directory.row_errors
