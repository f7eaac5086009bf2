"""Incidents: reports persistent findings (diagnosed problems) as `relay.job.delayed` and `relay.job.recovered` events.

See docs/design/fleet.md.
"""
