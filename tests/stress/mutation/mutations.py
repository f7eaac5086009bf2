"""The entries of mutations.toml, and those of mechanisms.toml as faults."""

import re
import shlex
import tomllib
from dataclasses import dataclass
from pathlib import Path

from tests.support.markdown import table

_SCHEDULER = "docs/design/scheduler.md"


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
            raise ValueError(f"{self.file} has {self.old!r} {times} times instead of once; adapt its entry")
        return text.replace(self.old, self.new)


@dataclass(frozen=True)
class Mutation:
    """A mistake in the product, and the check that must catch it. mutations.toml explains the fields."""

    name: str
    mistake: str
    replace: list[Replacement]
    check: list[str]
    prints: str
    long: bool = False


def load_mutations() -> list[Mutation]:
    """Returns the entries in the order of the file."""
    entries = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())["fault"]
    return [
        Mutation(
            **each | {"replace": [Replacement(**one) for one in each["replace"]], "check": shlex.split(each["check"])}
        )
        for each in entries
    ]


def mechanism_tests() -> dict[str, str]:
    """Returns each mechanism's test, of which the scheduler's table has the file and the words of the name."""
    found = {}
    for mechanism, *_, test in table(_SCHEDULER, "mechanism"):
        if name := re.match(r"\*\*(.+)\*\*", mechanism):
            file, words = re.fullmatch(r"`(.+)`: (.+)", test).groups()
            found[name[1]] = f"{file}::test_{words.replace(' ', '_')}"
    return found


def mechanism_mutations() -> list[Mutation]:
    """Returns a fault for each mechanism that mechanisms.toml switches off. An assertion of its test has to fail."""
    tests, edits = mechanism_tests(), tomllib.loads(Path(__file__).with_name("mechanisms.toml").read_text())
    return [
        Mutation(
            f"without-{name.replace(' ', '-')}",
            f"The scheduler lacks the mechanism {name!r}.",
            [Replacement(**edit)],
            ["-m", "pytest", "-n0", "--exitfirst", "--tb=native", tests[name]],
            "\nAssertionError",
        )
        for name, edit in edits.items()
    ]
