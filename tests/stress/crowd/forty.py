"""40 destinations hang, with 100 due jobs each, under `ulimit -n 1024` and default settings."""

import statistics
from dataclasses import dataclass

from relay.local.sandbox import Sandbox
from relay.model.destination import Destination
from tests.stress.crowd.run import Destinations, running
from tests.support.postgres import Postgres

JOBS = 20
WITHIN_S = 1.0
_HANGING = [f"hangs-{number}" for number in range(40)]
# Each is new to the replica when it gets its jobs. A pause of the machine cannot delay most of them.
_HEALTHY = [f"healthy-{number}" for number in range(5)]
_ALL_TRIED = "SELECT count(DISTINCT destination) = %s FROM outbox.job WHERE claims > 0"
_DEADLINE_S = Destination("", "").deadline_s


@dataclass(frozen=True)
class Forty:
    """`slowest_s` has, for each healthy destination, the longest wait of its 20 jobs."""

    most_files: int
    healthy_attempts_failed: int
    slowest_s: list[float]

    def faults(self) -> list[str]:
        """What does not hold."""
        typical_s = statistics.median(self.slowest_s)
        checks = {
            "a healthy job beside 40 hanging destinations lost an attempt": self.healthy_attempts_failed > 0,
            "most healthy destinations beside 40 hanging ones waited over 1 s": typical_s > WITHIN_S,
            "a healthy job waited for 40 hanging destinations": max(self.slowest_s) > _DEADLINE_S / 2,
        }
        return [sentence for sentence, broken in checks.items() if broken]


async def forty(sandbox: Sandbox, postgres: Postgres) -> Forty:
    """Gives five healthy destinations 20 jobs each, one after the other, while the others hang."""
    async with running(sandbox, postgres, Destinations(_HEALTHY, _HANGING), backlog=100, hard_limit=1024) as run:
        await run.until(_ALL_TRIED, len(_HANGING))
        slowest_s = []
        for name in _HEALTHY:
            slowest_s.append(round(max(await run.waits_s(await run.commit(name, JOBS), _DEADLINE_S)), 3))
            run.count_files()
        return Forty(run.most_files, await run.charged(), slowest_s)
