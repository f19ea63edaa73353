"""A project whose tasks report and spoil their database sessions."""
