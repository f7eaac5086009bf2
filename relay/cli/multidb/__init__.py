"""What commands need with several databases, or with one that sleeps."""
