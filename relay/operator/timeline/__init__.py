"""Tells when jobs were sent and why they waited, from the rows that are kept anyway.

`reading.py` reads those rows into the values of `record.py`. `requests.py` and `waits.py` make a `Story` of them
without I/O. `entity.py` collects the stories and the timers of one entity, and `summary.py` sums them up. `wording.py`
has the words that pages and commands share.
"""
