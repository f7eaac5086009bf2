"""Dispatch: holds claimed jobs in memory, and starts each when its destination has a slot, the right to one request.

dispatcher.py runs the tasks that deliver, and tells the claim policy how many more jobs to claim. queue.py has the
waiting jobs and the flow control of one destination. budgets.py counts what all destinations share: connections, and
the bytes of payloads. A job that cannot start soon is *released*: it becomes pending again, and its attempt is not
counted. health.py keeps a destination's outcomes for the heartbeat, and outage_log.py logs the verdicts on them.
"""
