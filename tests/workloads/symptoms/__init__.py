"""The counts of work that was not done."""
