"""How many requests may start, and whose: rate limits, the circuit breaker and the connection budget."""
