"""Background maintenance loops. Any replica can do this work on behalf of all replicas.

| Files                                | Purpose                                                      |
|--------------------------------------|--------------------------------------------------------------|
| retention, deletion                  | Delete old jobs and attempts                                 |
| routing                              | Routes the jobs that were not routed by their INSERT         |
| gauges                               | Takes the sample: the metrics that need a database query     |
| counting, watermark                  | Count the whole backlog, and let the sample skip dead tuples |
| traffic, successes                   | Store this replica's delivery statistics with each sample    |
| findings, failing_topics, incidents/ | Turn findings into a gauge and into incident events          |
"""
