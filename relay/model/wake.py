"""What the two ends of a wake request agree on."""

from dataclasses import dataclass, field

#: Marks the requests of the relay itself. A stopping replica refuses them: if it passed them on, they could circle.
OWN_HEADER = "Relay-Wake"
#: How the answer begins if the token is right and the name is not known.
UNKNOWN = "no such database"


@dataclass(frozen=True, slots=True)
class WakeAddress:
    """Where wake requests go. `url` is followed by `/wake`."""

    url: str
    token: str = field(repr=False)
