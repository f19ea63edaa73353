"""The ways in which a submission becomes a command."""
