"""The soak test's timeline. Each line is printed and saved immediately, so that it survives if the run is killed."""

import time
from pathlib import Path


class Timeline:
    """A log whose timestamps are relative to its creation."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._began_s = time.monotonic()

    def say(self, text: str, mark: str = " ") -> None:
        """Adds a timestamped line. `mark` is `=` for a phase, and `+` or `-` for a symptom that starts or ends."""
        minutes, seconds = divmod(round(time.monotonic() - self._began_s), 60)
        line = f"{minutes:3}:{seconds:02} {mark} {text}"
        with self._file.open("a") as file:
            print(line, file=file)
        print(line, flush=True)
