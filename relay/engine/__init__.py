"""The stages that a job passes from claim to settle."""
