"""Changes many jobs at once: redrives, discards, retries, cancels, erases or routes them."""
