"""What a response means, and what is kept of it. `relay.engine.deliver.outcome` decides what becomes of the job."""
