"""Finds what would delay or prevent a new replay, so that its preview can say so."""

from dataclasses import dataclass

from relay.database.connection.pool import Database


@dataclass(frozen=True, slots=True)
class Obstacles:
    """The replay of a `paused` destination sends nothing yet. No replay can start until `running_replay` has ended."""

    destination: str
    paused: bool
    running_replay: int | None

    @property
    def remarks(self) -> list[str]:
        """A notice for each obstacle."""
        remarks = list[str]()
        if self.running_replay:
            remarks.append(running_message(self.destination, self.running_replay))
        if self.paused:
            remarks.append(f"{self.destination} is paused, so no job is sent until it is resumed")
        return remarks


def running_message(destination: str, replay_id: int) -> str:
    """Explains that a replay cannot start while another one is running."""
    return f"replay {replay_id} of {destination} is in progress; wait for it or stop it before you start another replay"


async def find_obstacles(database: Database, destination: str) -> Obstacles:
    """Returns the destination's current obstacles."""
    [row] = await database.fetch("replay_obstacles", {"name": destination})
    return row.into(Obstacles, destination=destination)
