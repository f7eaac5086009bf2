"""Loads the mutations defined in mutations.toml and mechanisms.toml."""

import re
import shlex
import tomllib
from dataclasses import dataclass
from pathlib import Path

from tests.support.markdown import table

_SCHEDULER = "docs/design/scheduler.md"


@dataclass(frozen=True)
class Replacement:
    """A text replacement in one file. `file` is relative to the repository root."""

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
    """A deliberate bug in the product, and the check that must catch it. mutations.toml explains the fields."""

    name: str
    mistake: str
    replace: list[Replacement]
    check: list[str]
    prints: str
    long: bool = False


def load_mutations() -> list[Mutation]:
    """Returns the mutations in mutations.toml, in file order."""
    entries = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())["fault"]
    return [
        Mutation(
            **each | {"replace": [Replacement(**one) for one in each["replace"]], "check": shlex.split(each["check"])}
        )
        for each in entries
    ]


def mechanism_tests() -> dict[str, str]:
    """Maps each scheduler mechanism to the pytest node id of its test, using the table in docs/design/scheduler.md."""
    found = {}
    for mechanism, *_, test in table(_SCHEDULER, "mechanism"):
        if name := re.match(r"\*\*(.+)\*\*", mechanism):
            file, words = re.fullmatch(r"`(.+)`: (.+)", test).groups()
            found[name[1]] = f"{file}::test_{words.replace(' ', '_')}"
    return found


def mechanism_mutations() -> list[Mutation]:
    """Returns one mutation per mechanism that mechanisms.toml disables. The mechanism's test must fail an assertion."""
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
