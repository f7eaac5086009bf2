"""Decides which endpoints a replica serves for now. Claim, dispatch, deliver and settle treat them as destinations.

`poller.EndpointPoller` finds those with due jobs, and `cache.EndpointCache` holds them. docs/design/endpoints.md gives
the reasons.
"""
