"""A record of every change of a job, and the queries that judge it."""

from pathlib import Path

#: Creates the table `chaos.history`, and the trigger that fills it.
INSTALL_HISTORY = Path(__file__).with_name("history.sql").read_bytes()
#: The claims that started a job while they could see a lower unfinished one of its lane.
OVERTAKEN = Path(__file__).with_name("overtaken.sql").read_bytes()
