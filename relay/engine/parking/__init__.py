"""Keeps a replica from sending a topic that is missing from its own configuration.

Routing follows the registry, but replicas can have different configurations, for example during a rollout. A replica
that claims a routed job with such an *unlisted* topic *parks* the job: settle/park.sql undoes the claim and takes the
job out of the due range, where the job keeps blocking its entity's later jobs. A replica that lists the topic then
*unparks* the job, which makes it due, and claims it immediately.

If a sync has left the topic out and no replica unparks its jobs for a minute, the topic is *abandoned*. Any replica
then unparks the jobs, and park.sql turns them into dead letters, which follow `on_dead`.
schema/subscriptions.sql defines the tables.

unparker.py is the loop, and `relay.rules.matching.listing` decides which jobs a replica may send and unpark.
"""
