"""Early tries: a waiting retry is sent before its time, because its receiver may work again.

An early try that fails costs no attempt, and the job keeps its planned time.
docs/reference/early-tries.md has the promise and its exceptions.

| file         | has                                                                            |
|--------------|--------------------------------------------------------------------------------|
| failures.py  | what a failure says about whether the receiver has processed the job           |
| outcome.py   | what becomes of the job after an early try, and after a refusal that is free   |
| plan.py      | when a destination gets early tries, and for which jobs                        |
| loop.py      | the part of the claim loop that carries out the plans                          |
| store.py     | its two statements, early_candidates.sql and claim_early.sql                   |
"""
