"""What the replicas tell each other through their rows in outbox.replica."""
