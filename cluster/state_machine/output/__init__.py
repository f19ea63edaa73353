"""What runs send besides their outcome: the values that handlers emit, and their logs."""
