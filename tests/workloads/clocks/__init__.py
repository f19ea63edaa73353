"""Dates and delays while the clocks of hosts are wrong or are corrected."""
