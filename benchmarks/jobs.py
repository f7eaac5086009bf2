"""The jobs of the benchmarks, and the queries that wait for them."""

import json

NAME = "bench"
#: JSON of 500 bytes.
PAYLOAD = json.dumps("x" * 498)
