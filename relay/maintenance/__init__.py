"""The loops beside the engine that belong to no feature. Any replica may do their work for all.

`retention` deletes old rows with the statements of `deletion`. `routing` routes the jobs that their INSERT has not
routed. `gauges` takes the sample for the metrics, with `counting`, `marker` and `traffic`.
"""
