"""Turns the state machine's records into responses that several routes share."""
