"""Keeps `relay run --migrate` from unsubscribing the topics of other running replicas during a rolling deployment.

Each replica publishes its configured topics in outbox.replica_topics. A starting replica *keeps* a registered topic
that only other replicas are configured with, and notes it in its own row. Any replica without the topic removes it when
those replicas are gone, unless `relay sync` has deleted the note in the meantime.

Every replica delivers a kept topic with its own settings. A new deployment that changes those settings therefore keeps
no topics for the replicas that it replaces; see topics_of_others.sql. A reload must not apply that rule: replicas
reload at different moments, so rotating a shared URL would remove topics that a running replica needs.

| file           | for                                             |
|----------------|-------------------------------------------------|
| publication.py | publishing and reading the replicas' topics     |
| fingerprint.py | telling whether replicas send the same requests |
| keeper.py      | keeping topics during a replica's startup sync  |
| removal.py     | removing kept topics later                      |
"""
