"""The entries of faults.toml."""

import shlex
import tomllib
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Replacement:
    """An edit of one file, whose path is from the root of the repository."""

    file: str
    old: str
    new: str

    def applied(self, root: Path) -> str:
        """Returns the file's text with the edit. Raises ValueError unless the old text occurs exactly once."""
        text = (root / self.file).read_text()
        if (times := text.count(self.old)) != 1:
            raise ValueError(f"{self.file} has {self.old!r} {times} times instead of once; adapt faults.toml")
        return text.replace(self.old, self.new)


@dataclass(frozen=True)
class Fault:
    """A mistake in the product, and the check that must catch it. faults.toml explains the fields."""

    name: str
    mistake: str
    replace: list[Replacement]
    check: list[str]
    prints: str
    long: bool = False


def faults() -> list[Fault]:
    """Returns the entries in the order of the file."""
    entries = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())["fault"]
    return [
        Fault(
            **each | {"replace": [Replacement(**one) for one in each["replace"]], "check": shlex.split(each["check"])}
        )
        for each in entries
    ]
