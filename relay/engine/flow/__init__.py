"""Flow control: decides how many requests may start now, and for which destination. No file here does I/O.

A request needs two slots. flow_control.py grants one of its destination's, by the configured limits and its four
parts: hold.py, breaker.py, pace.py and window.py. fair_slots.py grants one of the replica's connection budget, which
all destinations share. fleet_rate_limit.py divides a rate limit among the replicas.
"""
