"""Logs what is wrong with the list of databases."""

import logging
from collections.abc import Mapping

from relay.multidb.directory import Directory
from relay.telemetry import event

# Of a list with thousands of faulty rows, only so many are logged.
_MOST_LOGGED = 20


class ListErrorLog:
    """Remembers the faults that it has logged."""

    def __init__(self) -> None:
        self._list_fault: str | None = None
        self._row_faults: Mapping[str, str] = {}

    def report(self, directory: Directory) -> None:
        """Logs each fault of the list once."""
        if directory.list_error != self._list_fault:
            if directory.list_error is None:
                event(logging.INFO, "database_list_read")
            else:
                advice = "the databases of the previous list stay in use"
                event(logging.ERROR, "database_list_refused", why=directory.list_error, advice=advice)
        new = [why for name, why in directory.row_errors.items() if why != self._row_faults.get(name)]
        for why in new[:_MOST_LOGGED]:
            event(logging.ERROR, "database_row_refused", why=why, rows=len(directory.row_errors))
        self._list_fault, self._row_faults = directory.list_error, directory.row_errors
