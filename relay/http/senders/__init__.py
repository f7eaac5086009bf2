"""What the other rooms send with: to a destination, to endpoints, or a wake request to a replica."""
