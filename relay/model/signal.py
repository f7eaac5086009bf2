"""What an attempt says about its destination. `relay.rules.outcomes.meaning` has that of each failure.

| signal      | the attempt ended with                      | which says that                                     |
|-------------|---------------------------------------------|-----------------------------------------------------|
| success     | a status from 200 to 499 that is no refusal | the receiver works, even if it rejects this job     |
| error       | a 5xx not listed below, or an odd status    | the receiver is up, and fails some jobs or all      |
| refusal     | 429, or 403 with Retry-After                | the receiver is full                                |
| unavailable | 503                                         | the receiver or one of its servers is full, or down |
| failure     | a gateway's 5xx, or no usable answer        | the job, a server or the network may be at fault    |
| timeout     | no answer within the deadline               | the job hangs, or the receiver is down or backed up |
| outage      | no access token                             | no other job can be sent either                     |
| neutral     | a fault of the relay, or of the job's path  | nothing is known about the receiver                 |
| shortage    | a lack of the replica's own resources       | nothing is known about the receiver                 |
"""

from typing import Literal

Signal = Literal["success", "error", "refusal", "unavailable", "failure", "timeout", "outage", "neutral", "shortage"]

#: The signals of attempts that the receiver has not worked on, as far as the relay can tell.
UNANSWERED: frozenset[Signal] = frozenset({"refusal", "unavailable", "failure", "timeout", "outage"})
