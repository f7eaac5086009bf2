"""The first stage: when to claim for which destinations, how many jobs, and from where in the due index.

`policy.ClaimPolicy` makes all these decisions and does no I/O. `claimer.Claimer` and `poller.Poller` send the statements
that it asks for, and tell it their results. `flag.IdleFlag` decides whether producers announce their jobs, and
`flag_keeper.FlagKeeper` sends its statements. docs/design/claims.md gives the reasons for these rules.
"""
