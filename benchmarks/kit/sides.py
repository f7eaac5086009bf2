"""The systems that deliver jobs: the relay, the textbook design, and peers."""

import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from benchmarks.kit.tls import CertChain
from benchmarks.peers import runtimes
from tests.support.program import ROOT

SLOTS = 64
_OUR_LEFT = "SELECT count(*) FROM outbox.job WHERE status <> 'done'"
_TEXTBOOKS_LEFT = "SELECT count(*) FROM textbook.job WHERE status <> 'done'"


@dataclass(frozen=True)
class Side:
    """One system: the file with its commands, the query that counts its undelivered jobs, and their table.

    `claim` is an ILIKE pattern that matches only its claims in pg_stat_statements. `lanes` is the number of entity keys
    of its jobs: `each` for one per job, empty for unordered jobs. `keys` says whether the system has entity keys.
    `kept` counts the rows that its deliveries leave for retention to delete, and is empty if they leave none.
    With a `port`, its process reaches the database there; its producer still connects directly.
    `python` replaces the interpreter of a peer that needs an environment of its own. `root` is the checkout whose code
    it runs, with the packages of this one.
    """

    name: str
    file: str
    left: str = _OUR_LEFT
    table: str = "outbox.job"
    claim: str = "%claims + %"
    lanes: str = ""
    keys: bool = True
    kept: str = ""
    environment: Mapping[str, str] = field(default_factory=dict)
    port: int | None = None
    python: str | None = None
    root: Path = ROOT

    @property
    def system(self) -> str:
        """The name of the system, which several sides may share."""
        return self.name.partition(",")[0]

    @property
    def is_relay(self) -> bool:
        """Whether it is the relay, of this checkout or another."""
        return self.file == "ours.py"

    def trusting(self, chain: CertChain | None) -> "Side":
        """The same side, which trusts the root of `chain` if there is one."""
        return replace(self, environment={**self.environment, **chain.environment}) if chain else self

    def program(self) -> list[str]:
        """The command line before the verb. The first call for a peer installs it."""
        if self.file.endswith(".mjs"):
            return [str(runtimes.node()), str(ROOT / "benchmarks" / self.file)]
        python = self.python or (runtimes.python() if self.file.startswith("peers/") else sys.executable)
        return [python, "-m", f"benchmarks.{self.file.removesuffix('.py').replace('/', '.')}"]


RELAY = Side("relay, unordered", "ours.py", kept="SELECT count(*) FROM outbox.job")
ONE_JOB_PER_LANE = replace(RELAY, name="relay, one job a lane", lanes="each")
TWENTY_LANES = replace(RELAY, name="relay, 20 lanes", lanes="20")
TEXTBOOK = Side("textbook, our table", "textbook.py", environment={"BENCH_TABLE": "ours"})
LEAN_TEXTBOOK = Side("textbook, its own table", "textbook.py", _TEXTBOOKS_LEFT, "textbook.job")
_PEERS = (
    Side(
        "pgqueuer",
        "peers/pgqueuer.py",
        "SELECT count(*) FROM pgqueuer",
        claim="%available AS (%skip locked%",
        keys=False,
        kept="SELECT count(*) FROM pgqueuer_log",
    ),
    Side("faststream-outbox", "peers/faststream.py", "SELECT count(*) FROM outbox", claim="%skip locked%", keys=False),
    Side(
        "procrastinate",
        "peers/procrastinate.py",
        "SELECT count(*) FROM procrastinate_jobs WHERE status IN ('todo', 'doing')",
        claim="%procrastinate_fetch_job%",
    ),
    Side(
        "graphile-worker",
        "peers/graphile.mjs",
        "SELECT count(*) FROM graphile_worker._private_jobs",
        claim="%skip locked%",
    ),
    Side(
        "pg-boss",
        "peers/pgboss.mjs",
        "SELECT count(*) FROM pgboss.job WHERE state < 'completed'",
        claim="%next AS (%skip locked%",
        kept="SELECT count(*) FROM pgboss.job",
    ),
)
PEERS = tuple(peer for peer in _PEERS if runtimes.has_npm() or not peer.file.endswith(".mjs"))
SKIPPED_PEERS_NOTICE = (
    "" if runtimes.has_npm() else "without graphile-worker and pg-boss: there is no npm to install Node.js with"
)


def system_names(sides: Sequence[Side]) -> tuple[str, ...]:
    """The names by which `--only` chooses among these sides."""
    return tuple(dict.fromkeys(side.system for side in sides))


def select_sides(sides: Sequence[Side], only: Collection[str]) -> list[Side]:
    """The sides of these systems."""
    return [side for side in sides if side.system in only]
