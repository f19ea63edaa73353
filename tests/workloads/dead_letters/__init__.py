"""Dead letters in a full cluster."""
