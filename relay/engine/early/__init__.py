"""Early tries: a waiting retry is sent before its time, because its receiver may work again.

No answer says whether the job or the receiver is at fault, so these files judge a failure by what other jobs have got.
docs/reference/early-tries.md has the promise and its exceptions.

| file       | has                                                                         |
|------------|-----------------------------------------------------------------------------|
| history.py | whether a job is bad, and how long it rests                                 |
| recent.py  | whether a receiver is full, by what its other jobs have got lately          |
| plan.py    | when a destination gets early tries, and for which jobs                     |
| loop.py    | the part of the claim loop that carries out the plans                       |
| store.py   | its two statements, early_candidates.sql and claim_early.sql                |
"""
