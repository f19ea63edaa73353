"""Turns the tables of the statistics into the responses of `/statistics`."""
