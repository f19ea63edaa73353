"""What both sides of the HTTP API share: its bytes, its types, and the rules for its fields."""
