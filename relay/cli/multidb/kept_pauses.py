"""Reports the pauses that `relay pause` or `relay resume` leaves alone when it runs on all databases."""

from typing import Literal

from relay.cli.printing import print_notice, print_text
from relay.config import Settings
from relay.operator.destinations.pause_rules import Pause
from relay.text.counts import join_names, pluralize
from relay.text.escaping import printable


class KeptPauses:
    """Prints each pause as it is found, and finally a summary that a long list of databases cannot hide."""

    def __init__(self, destination: str, verb: Literal["pause", "resume"], *, dry_run: bool) -> None:
        self._destination = destination
        self._verb = verb
        self._dry_run = dry_run
        self._databases: list[str] = []

    def report(self, settings: Settings, pause: Pause) -> None:
        """Prints the pause that stays in effect in the database of `settings`."""
        self._databases.append(settings.database.name)
        keeps = "would keep" if self._dry_run else "keeps"
        print_text(f"{self._destination} {keeps} its earlier pause: {printable(pause.text)}")

    def summarize(self) -> None:
        """Prints the names of the reported databases on standard error, if there are any."""
        if self._databases:
            names = sorted(self._databases)
            print_notice(
                f"{'would leave' if self._dry_run else 'left'} the pause alone in {pluralize(len(names), 'database')}: "
                f"{join_names(names)}; to {'replace' if self._verb == 'pause' else 'end'} such a pause, run this "
                f"command with --database {'NAME' if names[1:] else names[0]}"
            )
