"""SQL that records every change to a job, and queries that check the recorded history for violations."""

from pathlib import Path

#: Creates the table `chaos.history`, and the trigger that fills it.
INSTALL_HISTORY = Path(__file__).with_name("history.sql").read_bytes()
#: Finds ordering violations: claims that started a job while an earlier unfinished job of its lane was visible.
OVERTAKEN = Path(__file__).with_name("overtaken.sql").read_bytes()
