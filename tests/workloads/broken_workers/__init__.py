"""Workers that fail the tasks which other workers complete."""
