"""Finding tasks, and showing them with the reason why they wait."""
