"""`relay demo`: runs a shop, a receiver and replicas on a private PostgreSQL, and checks what was delivered."""
