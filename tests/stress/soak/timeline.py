"""The timeline of a run. Each line is printed and stored at once, so that a run that is killed leaves it behind."""

import time
from pathlib import Path


class Timeline:
    """Its clock starts with it."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._began_s = time.monotonic()

    def say(self, text: str, mark: str = " ") -> None:
        """Adds a line with the time. `mark` is `=` for a phase, and `+` or `-` for a sign that comes or goes."""
        minutes, seconds = divmod(round(time.monotonic() - self._began_s), 60)
        line = f"{minutes:3}:{seconds:02} {mark} {text}"
        with self._file.open("a") as file:
            print(line, file=file)
        print(line, flush=True)
