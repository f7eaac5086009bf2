"""The recording of a run, written incrementally so that it can be watched live and rechecked later."""

import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace


@dataclass
class Recording:
    """A folder with a file of JSON lines for each kind of record. `began_s` is the monotonic time of hour 0."""

    folder: Path
    began_s: float = 0.0

    @property
    def now_s(self) -> float:
        return time.monotonic() - self.began_s

    def add(self, kind: str, /, **fields: object) -> None:
        """Appends a record, with the present time unless it has an `at_s`."""
        with (self.folder / f"{kind}.jsonl").open("a") as file:
            file.write(json.dumps({"at_s": self.now_s, **fields}) + "\n")

    def read(self, kind: str) -> Iterator[SimpleNamespace]:
        if (path := self.folder / f"{kind}.jsonl").exists():
            with path.open() as file:
                yield from (SimpleNamespace(**json.loads(line)) for line in file)
