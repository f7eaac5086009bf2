"""The dispatch stage: queues claimed jobs in memory, and starts each job when its destination has a free slot.

A *slot* is permission to have one request in flight. A job that cannot start soon is *released*: it becomes pending
again, and the attempt is not counted.

| File                | Purpose                                                                 |
|---------------------|-------------------------------------------------------------------------|
| dispatcher.py       | Runs the delivery tasks, and reports how many more jobs may be claimed  |
| queue.py            | One destination's waiting jobs and flow control                         |
| slots.py            | Reserves connection slots, which all destinations share                 |
| failure_detector.py | Collects a destination's deliveries and failures for the next heartbeat |
| outage_log.py       | Logs when a destination starts failing and when it recovers             |
"""
